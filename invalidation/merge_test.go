package invalidation_test

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/merge"
	"github.com/go-nearside/nearside/invalidation"
)

// fleet is a publisher and a subscriber among idle subscribers. They send heartbeats only on request.
type fleet struct {
	server                *redistest.Server
	publisher, subscriber *invalidation.Bus
	heard                 *listener
}

const fleetSize = 30

func openQuietBus(t *testing.T, rdb *redis.Client, log *redistest.Log) *invalidation.Bus {
	t.Helper()
	bus, err := invalidation.Open(rdb, invalidation.Config{Heartbeat: time.Minute, Budget: 15 * time.Second, Logger: slog.New(slog.NewTextHandler(log, nil))})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { bus.Close() })
	redistest.Eventually(t, "the bus is live", bus.Live)
	return bus
}

func subscribeIdle(t *testing.T, server *redistest.Server, n int, channels ...string) {
	t.Helper()
	rdb := server.Client(t)
	for range n {
		idle := rdb.Subscribe(t.Context(), channels...)
		t.Cleanup(func() { idle.Close() })
		if _, err := idle.Receive(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

func newFleet(t *testing.T) *fleet {
	f := &fleet{server: redistest.Start(t)}
	f.publisher = openQuietBus(t, f.server.Client(t), new(redistest.Log))
	f.subscriber = openQuietBus(t, f.server.Client(t), new(redistest.Log))
	f.heard = listen(t, f.subscriber, "user")
	subscribeIdle(t, f.server, fleetSize-2, f.publisher.Channel(), f.publisher.CountChannel())
	awaitCount(t, f.publisher, fleetSize)
	return f
}

// awaitCount has the subscribers counted until the bus has the expected result.
func awaitCount(t *testing.T, bus *invalidation.Bus, fleet int) {
	t.Helper()
	redistest.Eventually(t, "a count of the subscribers", func() bool {
		bus.RequestCount()
		bus.BeatNow()
		return bus.Fleet() == fleet
	})
}

func (f *fleet) publish(t *testing.T, key string) {
	t.Helper()
	if err := f.publisher.Publish(t.Context(), "user", key); err != nil {
		t.Fatal(err)
	}
}

func (f *fleet) awaitKeys(t *testing.T, want ...string) {
	t.Helper()
	f.heard.await(t, "the messages", func(keys, _ []string) bool { return slices.Equal(keys, want) })
	if gaps := f.subscriber.Health().Gaps; len(gaps) != 1 {
		t.Errorf("gaps: %v", gaps)
	}
}

// hold puts a message into the buffer for a publisher that then does nothing more, and makes the buffer overdue.
func (f *fleet) hold(t *testing.T, payload string) {
	t.Helper()
	route := merge.Route(f.publisher.Channel(), f.buffer(), merge.MaxWindow)
	script := merge.Library.Link("return publish(ARGV[1], ARGV[2], 1)")
	if err := f.server.Admin().Eval(t.Context(), script, nil, route, payload).Err(); err != nil {
		t.Fatal(err)
	}
}

func (f *fleet) buffer() string { return merge.Buffer(f.publisher.Channel(), "") }

func TestMerge_QuietFleetPublishesDirectly(t *testing.T) {
	f := newFleet(t)
	commands := f.server.Commands(t, func() { f.publish(t, "1") })
	if len(commands) != 1 || commands["publish"] != 1 {
		t.Errorf("commands: %v", commands)
	}
	f.awaitKeys(t, "1")
}

func TestMerge_PublisherFlushesTheEndOfABurst(t *testing.T) {
	f := newFleet(t)
	f.publisher.MakeBusy()
	f.publish(t, "1")
	f.awaitKeys(t, "1")
	if stats := f.server.Admin().Info(t.Context(), "commandstats").Val(); !strings.Contains(stats, "cmdstat_setrange:calls=2,") {
		t.Errorf("the message was not held: %s", stats)
	}
}

// The last release merges nothing unless a count has two equal numbers.
func TestMerge_CountKeepsItsFormat(t *testing.T) {
	f := newFleet(t)
	f.publisher.MakeBusy()
	if f.publisher.Window() != 6*time.Millisecond {
		t.Errorf("a window of %v for %d subscribers", f.publisher.Window(), fleetSize)
	}
	counts := f.server.Client(t).Subscribe(t.Context(), f.publisher.CountChannel())
	defer counts.Close()
	if _, err := counts.Receive(t.Context()); err != nil {
		t.Fatal(err)
	}
	awaitCount(t, f.publisher, fleetSize+1)
	for _, want := range []string{"", fmt.Sprint(fleetSize+1, fleetSize+1)} {
		if got, err := counts.ReceiveMessage(t.Context()); err != nil || got.Payload != want {
			t.Fatalf("got %v, %v, want %q", got, err, want)
		}
	}
}

func TestMerge_KeepsTheOrderOfAPublisher(t *testing.T) {
	f := newFleet(t)
	var want []string
	for round := range 6 {
		f.publisher.MakeBusy()
		for n := range 50 {
			want = append(want, fmt.Sprint(round, "/", n))
			f.publish(t, want[len(want)-1])
		}
		if round == 3 {
			f.publisher.Shrink()
		}
	}
	f.awaitKeys(t, want...)
}

func TestMerge_HeartbeatFlushesForADeadPublisher(t *testing.T) {
	f := newFleet(t)
	f.hold(t, invalidation.MessageOfAnother("user", "1"))
	f.subscriber.BeatNow()
	f.awaitKeys(t, "1")
}

func TestMerge_HeartbeatDeliversWhileRedisRefusesWrites(t *testing.T) {
	f := newFleet(t)
	f.hold(t, invalidation.MessageOfAnother("user", "1"))
	f.server.Config(t, "min-replicas-to-write", "1")
	f.subscriber.BeatNow()
	f.awaitKeys(t, "1")

	f.publisher.MakeBusy()
	f.publish(t, "2")
	f.awaitKeys(t, "1", "2")
	if n := f.publisher.Health().Received; n != 0 {
		t.Errorf("the heartbeat of another bus has delivered %d messages", n)
	}
}

func TestMerge_CloseFlushesHeldMessages(t *testing.T) {
	f := newFleet(t)
	f.publisher.MakeBusy()
	f.publish(t, "1")
	if err := f.publisher.Close(); err != nil {
		t.Fatal(err)
	}
	f.awaitKeys(t, "1")
	if f.server.Admin().Exists(t.Context(), f.buffer()).Val() != 0 {
		t.Error("the last announcement is left in the buffer")
	}
}

func TestMerge_AnnouncementAfterALostOneIsNotHeld(t *testing.T) {
	f := newFleet(t)
	admin := f.server.Admin()
	f.publish(t, "1")
	f.awaitKeys(t, "1")
	f.publisher.AnnounceNow() // announcements lag by one interval

	redistest.Eventually(t, "an announcement in the buffer", func() bool {
		f.publisher.MakeBusy()
		f.publisher.AnnounceNow()
		return admin.Del(t.Context(), f.buffer()).Val() == 1
	})
	lostAt := time.Now()
	redistest.Eventually(t, "a later heartbeat", func() bool {
		f.publisher.BeatNow()
		h := f.publisher.Health()
		return h.LastBeat.Add(-h.Lag).Sub(lostAt) > merge.MaxWindow
	})

	tap := admin.Subscribe(t.Context(), f.publisher.Channel())
	defer tap.Close()
	if _, err := tap.Receive(t.Context()); err != nil {
		t.Fatal(err)
	}
	f.publisher.MakeBusy()
	f.publisher.AnnounceNow()
	m, err := tap.ReceiveTimeout(t.Context(), 15*time.Second)
	if message, ok := m.(*redis.Message); !ok || !strings.HasPrefix(message.Payload, "\x9fNB1l") {
		t.Errorf("received %v, %v; want an announcement", m, err)
	}
}

func TestMerge_SmallFleetIsNeverCounted(t *testing.T) {
	server := redistest.Start(t)
	bus := openQuietBus(t, server.Client(t), new(redistest.Log))
	subscribeIdle(t, server, 18, bus.Channel(), bus.CountChannel())
	for range 3 {
		if err := bus.Publish(t.Context(), "user", "1"); err != nil {
			t.Fatal(err)
		}
		bus.AnnounceNow()
		bus.BeatNow()
	}
	if stats := server.Admin().Info(t.Context(), "commandstats").Val(); strings.Contains(stats, "cmdstat_set") {
		t.Errorf("the bus has written: %s", stats)
	}
}

func TestMerge_UnreadablePartIsAGap(t *testing.T) {
	for payload, cause := range map[string]string{"\x9fNB2": invalidation.CauseNewer, "\x9fNB1k": invalidation.CauseBroken} {
		f := newFleet(t)
		f.hold(t, payload)
		f.hold(t, invalidation.MessageOfAnother("user", "1"))
		f.subscriber.BeatNow()
		f.heard.await(t, "the gap and the other part", func(keys, gaps []string) bool { return slices.Contains(gaps, cause) && len(keys) == 1 })
	}
}

func TestMerge_MissingPermissionsCauseOneWarning(t *testing.T) {
	f := newFleet(t)
	admin := f.server.Admin()
	rule := "acl setuser old on >x resetchannels ~nearside:b:* &nearside:b:* -@all +eval +evalsha +publish +subscribe +time +info"
	var args []any
	for field := range strings.FieldsSeq(rule) {
		args = append(args, field)
	}
	if err := admin.Do(t.Context(), args...).Err(); err != nil {
		t.Fatal(err)
	}

	var log redistest.Log
	bus := openQuietBus(t, f.server.Client(t, func(o *redis.Options) { o.Username, o.Password = "old", "x" }), &log)
	bus.BeatNow()
	awaitCount(t, f.publisher, fleetSize+1)
	if err := bus.Publish(t.Context(), "user", "1"); err != nil || bus.Fleet() != 0 {
		t.Errorf("a fleet of %d, %v", bus.Fleet(), err)
	}
	f.awaitKeys(t, "1")
	bus.Close() // announces the message
	if log.Count("+setrange") != 1 {
		t.Errorf("log: %s", &log)
	}
	for _, denial := range admin.ACLLog(t.Context(), 100).Val() {
		if denial.Context == "lua" {
			t.Errorf("the ACL log has %+v", denial)
		}
	}
}

func TestMerge_BusyFleetSharesMessages(t *testing.T) {
	redistest.Slow(t)
	const buses, each = 4, 2000
	server := redistest.Start(t)
	var all []*invalidation.Bus
	for range buses {
		all = append(all, openQuietBus(t, server.Client(t), new(redistest.Log)))
	}
	subscribeIdle(t, server, 250, all[0].Channel(), all[0].CountChannel())
	server.Config(t, "client-output-buffer-limit", "pubsub 0 0 0")

	var publishing sync.WaitGroup
	for _, bus := range all {
		awaitCount(t, bus, 250+buses)
		publishing.Go(func() {
			for range each {
				if err := bus.Publish(t.Context(), "user", "1"); err != nil {
					t.Error(err)
				}
			}
		})
	}
	publishing.Wait()
	for _, bus := range all {
		redistest.Eventually(t, "every message", func() bool { return bus.Health().Received == (buses-1)*each })
	}

	var published int
	fmt.Sscanf(server.Admin().InfoMap(t.Context(), "commandstats").Item("Commandstats", "cmdstat_publish"), "calls=%d", &published)
	if published == 0 || published > buses*each/2 {
		t.Errorf("%d messages for %d invalidations", published, buses*each)
	}
}
