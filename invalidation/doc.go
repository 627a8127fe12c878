// Package invalidation is a Redis pub/sub bus that detects lost messages.
//
//	bus, err := invalidation.Open(rdb, invalidation.Config{})
//	stop := bus.Subscribe("prices", invalidation.Handler{Keys: forget, All: forgetAll, Gap: func(string) { forgetAll() }})
//	err = bus.Publish(ctx, "prices", "a", "b")
//
// Package cache uses the bus automatically. Use it directly only for other in-memory data, and share
// cache.Client.Bus if the process has a cache client. For external database writes, see package feed.
//
// # Gaps
//
// Redis pub/sub loses messages silently when a connection is broken, half-open or slow. Each bus
// therefore publishes heartbeats to itself and numbers its messages. It calls Handler.Gap when a
// heartbeat is overdue, the subscription ends, the server changes or a sequence number is missing. It
// calls Gap again after resubscribing, because messages sent in between were lost.
//
// # Guarantees
//
// While [Bus.Live] is true, messages from other processes are delivered with about the latency in Health.Lag,
// plus the time for which they are merged.
// A loss is reported as a gap within Config.Silence, or within two heartbeats plus Config.Budget if a single
// message was lost between cluster nodes. A bus does not receive its own messages.
//
// There is one exception on a single server, during the first three heartbeats of the first subscription. If the first
// message that the bus should get from a publisher is missing, it assumes that the message preceded the subscription.
//
// While Live is false, cache nothing or use a short TTL. Do not cache the result of a read that started
// before a call to Keys or Gap. The package example shows both rules.
//
// # Merged messages
//
// With 20 or more subscribers and a high rate of messages, Redis collects those of all publishers for up to
// 50 ms and delivers them together. Handlers are still called once per message, in the order of each publisher.
// See https://github.com/go-nearside/nearside/blob/main/docs/deploy.md#large-fleets.
//
// # Cost
//
// An idle bus uses one subscription connection and one command per heartbeat, and briefly opens another
// connection every sixty heartbeats. Each invalidation is delivered to every process. A publisher also
// announces its latest sequence number during and once after a burst. Idle publishers are silent on the
// shared channel, so idle cost grows linearly with the number of processes.
//
// # Permissions
//
// A Redis user needs the channels &<namespace>:b:*, the keys ~<namespace>:b:* (scripts declare their
// channel as a key) and +eval +evalsha +publish +subscribe +time. Failover detection needs +info
// +cluster|info, and a client other than *redis.Client needs +client|info. Merged messages need
// +getrange +set +setrange +unlink. For Redis Cluster, see
// https://github.com/go-nearside/nearside/blob/main/docs/deploy.md#permissions.
//
// # Concurrency
//
// A Bus is safe for concurrent use. Each subscription has its own goroutine and bounded queue, so a
// slow [Handler] does not delay the others.
package invalidation
