// Package streamfeed is a change feed that reads a Redis stream. Use it when the database's log is not
// accessible. Package feed describes the guarantees.
//
//	f, err := streamfeed.New(rdb, streamfeed.Config{Stream: "shop:changes", Group: "shop"})
//	feed.Keys(f, "products", products, func(r feed.Row) (int64, error) { return r.Int64("id") })
//	go func() { failed <- f.Run(ctx) }() // in every instance
//
// # Transactional outbox
//
// To survive a crash after the commit, record each change in an outbox table within the same
// transaction. A job reads the outbox, calls [Add] and then deletes the rows. Duplicates are harmless
// because invalidation is idempotent. See https://github.com/go-nearside/nearside/blob/main/docs/kafka.md#outbox.
//
// An entry has a table field followed by the row's columns. An entry without columns applies to the
// whole table.
//
//	XADD shop:changes MAXLEN ~ 100000 * table products id 42
//
// # Consumer groups
//
// Instances share a consumer group, and an entry is acknowledged after Redis confirms its invalidations.
// Unacknowledged entries are reclaimed after five seconds. A release that adds a table or cache starts a
// new group; see [feed.Sink.Group].
//
// # Gaps
//
// The feed invalidates its caches completely when entries may have been lost:
//
//   - the group is new or the stream was deleted;
//   - unread entries were trimmed, so pass [Add] a length that covers several hours;
//   - Redis restarted or failed over.
//
// # Permissions
//
// The Redis user needs ~shop:changes +xadd +xread +xreadgroup +xack +xautoclaim +xpending +xgroup +xinfo +info +time +exists +eval +evalsha.
// Redis 7.0 or later is required.
package streamfeed
