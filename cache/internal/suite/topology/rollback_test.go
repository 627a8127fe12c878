package topology

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Enough keys to reach every node of a cluster.
var removedKeys, intactKeys = Bulk("removed", 12), Bulk("intact", 12)

// fill stores the removed and the intact keys in each cache of a service.
func (d *deployment) fill(t *testing.T, s *service) {
	t.Helper()
	for _, keys := range [][]string{removedKeys, intactKeys} {
		for _, key := range keys {
			d.Put(key, V0)
		}
		Must(s.rows.GetMany(t.Context(), keys))
		setAll(t, s.sessions, keys)
		setAll(t, s.revoked, keys)
		setAll(t, s.undeclared, keys)
	}
	AwaitIdle(t, s.client)
}

// remove logs out, redeems codes and changes rows.
func (d *deployment) remove(t *testing.T, s *service) {
	t.Helper()
	for _, key := range removedKeys {
		d.Put(key, V1)
		_, err := s.undeclared.Take(t.Context(), key)
		MustDo(t, errors.Join(err, s.rows.Invalidate(t.Context(), key), s.sessions.Invalidate(t.Context(), key)))
	}
}

// removeAfterSnapshot leaves a snapshot that still has the removed keys.
func (d *deployment) removeAfterSnapshot(t *testing.T, s *service) {
	t.Helper()
	d.fill(t, s)
	d.snapshot()
	d.remove(t, s)
}

// openRefusable returns a service whose commands for the sessions fail while refusing is set.
func (d *deployment) openRefusable(t *testing.T) (s *service, refusing *atomic.Bool) {
	rdb, refusing := d.nodes()[0].Client(t), new(atomic.Bool)
	rdb.AddHook(Interceptor(func(cmd redis.Cmder) error {
		if refusing.Load() && strings.Contains(fmt.Sprint(StringArgs(cmd)), ":c:sessions") {
			return io.EOF
		}
		return nil
	}))
	return d.openOn(t, rdb), refusing
}

// mustBeRepaired checks that nothing that remove has removed is back, and that nothing else is lost.
func (d *deployment) mustBeRepaired(t *testing.T) {
	t.Helper()
	s := d.open(t)
	for _, c := range []*cache.Cache[string, string]{s.sessions, s.undeclared} {
		mustHave(t, c, removedKeys, 0)
		mustHave(t, c, intactKeys, len(intactKeys))
	}
	mustHave(t, s.revoked, intactKeys, len(intactKeys))
	for i := range removedKeys {
		mustRead(t, s.rows, removedKeys[i], V1, cache.TierLoader)
		mustRead(t, s.rows, intactKeys[i], V0, cache.TierRedis)
	}
}

func mustRead(t *testing.T, c *cache.Cache[string, string], key, want string, tier cache.Tier) {
	t.Helper()
	(&Instance{Cache: c}).MustGetFrom(t, key, want, tier)
}

// awaitReceived waits until a service has heard of the calls of remove.
func awaitReceived(t *testing.T, s *service, before uint64) {
	t.Helper()
	Eventually(t, "the messages", func() bool { return s.client.Bus().Health().Received >= before+3*uint64(len(removedKeys)) })
}

// The writer is gone, so only what its messages have said can be repeated.
func TestRollback_SubscriberRepeatsExactlyWhatWasRemoved(t *testing.T) {
	onEachDeployment(t, func(t *testing.T, d *deployment) {
		// On a cluster, a subscriber reports a gap for the messages that a running process has sent just before it joined.
		filler := d.open(t)
		d.fill(t, filler)
		MustDo(t, filler.client.Close())
		writer, subscriber := d.open(t), d.open(t)
		d.snapshot()
		d.remove(t, writer)
		MustDo(t, writer.client.Close())
		awaitReceived(t, subscriber, 0)

		d.goBack(t, subscriber)
		AwaitRepairs(t, subscriber.client)
		d.mustBeRepaired(t)
		if found := findings(t.Context(), subscriber.client, "has lost the changes that were made between"); len(found) != 3 {
			t.Errorf("the findings of the three authoritative caches are %q", found)
		}
		if subscriber.log.Count("level=ERROR") < 3 {
			t.Errorf("it has logged:\n%s", subscriber.log)
		}
	})
}

// Neither the age of the snapshot nor the length of the outage limits the replay.
func TestRollback_ReplaysAfterMoreThanAMinute_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	onCluster, _ := clusterDeployment(t)
	oldSnapshot := standaloneDeployment(t)
	all := []*deployment{oldSnapshot, standaloneDeployment(t), onCluster}

	var services []*service
	for _, d := range all {
		s := d.open(t)
		services = append(services, s)
		d.removeAfterSnapshot(t, s)
		if d != oldSnapshot {
			d.crash()
		}
	}
	time.Sleep(65 * time.Second) // the subject of the test
	oldSnapshot.crash()
	for i, d := range all {
		d.recover()
		awaitReplay(t, services[i].client)
		d.mustBeRepaired(t)
	}
}

// No process has heard of the removals, because the only one has started after them.
func TestRollback_BeyondTheReplayEachCacheFailsInItsOwnWay(t *testing.T) {
	onEachDeployment(t, func(t *testing.T, d *deployment) {
		writer := d.open(t)
		d.removeAfterSnapshot(t, writer)
		MustDo(t, writer.client.Close())
		s := d.open(t)

		d.goBack(t, s)
		Eventually(t, "the invalidations", func() bool {
			r, _ := s.rows.Get(cache.Consistent(t.Context()), removedKeys[0])
			_, err := s.sessions.Get(t.Context(), removedKeys[0])
			return r == V1 && errors.Is(err, cache.ErrNotCached) && s.log.Count("removed values may be back") >= 2
		})
		mustHave(t, s.sessions, append(removedKeys, intactKeys...), 0)
		mustHave(t, s.revoked, intactKeys, len(intactKeys))
		mustHave(t, s.undeclared, intactKeys, len(intactKeys))
		if found := findings(t.Context(), s.client, "has lost the changes that were made between"); len(found) != 3 {
			t.Errorf("the findings of the three authoritative caches are %q", found)
		}
	})
}

func TestRollback_KeepsAKeyThatWasDeniedAgain(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d, ctx := standaloneDeployment(t), t.Context()
	writer, subscriber := d.open(t), d.open(t)
	setAll(t, writer.revoked, []string{"again", "allowed"})
	AwaitMarks(t, writer.client)
	AwaitMarks(t, subscriber.client)
	d.snapshot()
	MustDo(t, writer.revoked.Invalidate(ctx, "again", "allowed"))
	Must(writer.revoked.Add(ctx, "again", V2))
	Eventually(t, "the messages", func() bool { return subscriber.revoked.Stats().Received == 5 })

	d.goBack(t, writer, subscriber)
	mustHave(t, writer.revoked, []string{"again"}, 1)
	mustHave(t, writer.revoked, []string{"allowed"}, 0)
}

// A process that knows every removal may never get to repeat them.
func TestRollback_UnfinishedReplayDoesNotCountAsARepair(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d := standaloneDeployment(t)
	older, refusing := d.openRefusable(t)
	d.removeAfterSnapshot(t, older)
	newer := d.open(t)
	AwaitMarks(t, older.client)

	refusing.Store(true)
	d.goBack(t, newer)
	AwaitRepairs(t, newer.client)
	mustHave(t, newer.sessions, removedKeys, 0)
	refusing.Store(false)
}

func TestRollback_FailedInvalidationDoesNotCountAsARepair(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d := standaloneDeployment(t)
	writer := d.open(t)
	d.removeAfterSnapshot(t, writer)
	MustDo(t, writer.client.Close())
	failing, refusing := d.openRefusable(t)
	healthy := d.open(t)

	refusing.Store(true)
	d.goBack(t, failing, healthy)
	MustBe(t, failing.client.Close(), cache.ErrUnconfirmed) // it gives up first
	AwaitRepairs(t, healthy.client)
	mustHave(t, healthy.sessions, removedKeys, 0)
}

func TestRollback_LostReplyAboutARepairInvalidatesNothing(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d := standaloneDeployment(t)
	older := d.open(t)
	d.removeAfterSnapshot(t, older)
	rdb, failed := d.nodes()[0].Client(t), new(atomic.Int64)
	rdb.AddHook(Interceptor(func(cmd redis.Cmder) error {
		args := StringArgs(cmd)
		readsRecord := slices.ContainsFunc(args, func(arg string) bool { return strings.Contains(arg, ":replayed:") })
		if readsRecord && failed.Add(1) <= 2 {
			return io.EOF
		}
		return nil
	}))
	newer := d.openOn(t, rdb)

	d.goBack(t, older, newer)
	AwaitRepairs(t, newer.client)
	d.mustBeRepaired(t)
	if failed.Load() <= 2 {
		t.Errorf("only %d reads of a record", failed.Load())
	}
}

func TestRollback_CloseFinishesARepairThatNobodyElseKnowsOf(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d := standaloneDeployment(t)
	writer := d.open(t)
	d.removeAfterSnapshot(t, writer)
	MustDo(t, writer.client.Close())
	witness := d.open(t)

	d.goBack(t, witness)
	MustDo(t, witness.client.Close())
	later := d.open(t)
	mustHave(t, later.sessions, removedKeys, 0)
	mustHave(t, later.revoked, intactKeys, len(intactKeys))
	mustRead(t, later.rows, removedKeys[0], V1, cache.TierLoader)
}

// The closed cache makes the repair, while the new one has read the old entries.
func TestRollback_RepairReachesACacheThatWasReopened(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	for name, hasLoader := range map[string]bool{"an invalidation": true, "a discard": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := standaloneDeployment(t)
			var loader cache.Loader[string, string]
			if hasLoader {
				loader = d.Load
			}
			d.invalidateAfterSnapshot(t)
			witness := d.open(t)
			first := MustNew(t, witness.client, "fetched", loader, anHour)
			d.goBack(t, witness)
			MustDo(t, first.Close())
			reopened := MustNew(t, witness.client, "fetched", loader, anHour)
			fetch(t, reopened, "k", V1)

			AwaitRepairs(t, witness.client)
			if !hasLoader { // an invalidation must apply at once, without the help of the next poll
				repaired := time.Now()
				Eventually(t, "the message of the discard, which precedes a later heartbeat", func() bool {
					health := witness.client.Bus().Health()
					return health.LastBeat.Add(-health.Lag).After(repaired)
				})
			}
			mustFetchAgain(t, reopened)
		})
	}
}

// The writer is gone, but the subscriber cannot know that no other process will send these deletes.
func TestRollback_CloseLogsAnUnfinishedReplayOfWhatItHasHeard(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d := standaloneDeployment(t)
	rdb := d.nodes()[0].Client(t)
	rdb.AddHook(Interceptor(func(cmd redis.Cmder) error {
		isRemovedKey := func(arg string) bool { return strings.HasSuffix(arg, removedKeys[0]) }
		if cmd.Name() == "evalsha" && slices.ContainsFunc(StringArgs(cmd), isRemovedKey) {
			return io.EOF
		}
		return nil
	}))
	subscriber, writer := d.openOn(t, rdb), d.open(t)
	d.removeAfterSnapshot(t, writer)
	MustDo(t, writer.client.Close())
	AwaitMarks(t, subscriber.client)

	d.crash()
	d.recover()
	Eventually(t, "the replay", func() bool { return subscriber.rows.Stats().Replayed > 0 })
	MustDo(t, subscriber.client.Close())
	if subscriber.log.Count(`finishes it" cache=rows`) != 1 {
		t.Errorf("the replay is not in the log:\n%s", subscriber.log)
	}
}

// A process that has just been deployed cannot replay, but must not log everyone out while an older one can.
func TestRollback_NewProcessLeavesTheRepairToAnOlderOne(t *testing.T) {
	onEachDeployment(t, func(t *testing.T, d *deployment) {
		older := d.open(t)
		d.removeAfterSnapshot(t, older)
		newer := d.open(t)

		d.goBack(t, older, newer)
		AwaitRepairs(t, newer.client)
		d.mustBeRepaired(t)
	})
}

func TestRollback_MoreRemovalsThanAreRememberedInvalidate(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d := standaloneDeployment(t)
	s := d.open(t)
	RememberRecent(s.rows, 5)
	RememberRecentTags(s.client, 5)
	tagged := MustNew(t, s.client, "tagged", d.Load, cache.Policy{TTL: time.Hour}, cache.Hooks[string, string]{
		Tags: func(key, _ string) []string { return []string{key} },
	})
	d.fill(t, s)
	Must(tagged.GetMany(t.Context(), removedKeys))
	AwaitIdle(t, s.client)
	d.snapshot()
	d.remove(t, s)
	for _, key := range removedKeys {
		MustDo(t, s.client.InvalidateTags(t.Context(), key))
	}

	d.goBack(t, s)
	AwaitRepairs(t, s.client)
	if rows, tags := s.rows.Stats().ReplayOverflows, s.client.Stats().TagReplayOverflows; rows == 0 || tags == 0 {
		t.Errorf("%d overflows of keys and %d of tags", rows, tags)
	}
	for _, c := range []*cache.Cache[string, string]{s.rows, tagged} {
		if n := c.Stats().InvalidatedAll; n != 1 {
			t.Errorf("%s was invalidated %d times", c.Name(), n)
		}
	}
	mustRead(t, d.open(t).rows, removedKeys[0], V1, cache.TierLoader)
	mustHave(t, s.sessions, intactKeys, len(intactKeys))
}

// The process is less than two seconds old when the node crashes, and has never seen its new address.
func TestRollback_OfAClusterNodeThatRestartsAtANewAddress(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d, c := clusterDeployment(t)
	s := d.open(t)
	d.removeAfterSnapshot(t, s)

	node := c.NodeFor(PhysicalKey(t, s.sessions, removedKeys[0]))
	node.Kill(t)
	node.StartElsewhere(t)
	c.AwaitOK(t)
	awaitReplay(t, s.client)
	d.mustBeRepaired(t)
}

// Any value is safer than none in a cache that denies access, so the loss of an overwrite must leave the earlier one.
func TestRollback_LostOverwriteRemovesTheEarlierValueUnlessItDenies(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d := standaloneDeployment(t)
	s := d.open(t)
	d.fill(t, s)
	d.snapshot()
	setAll(t, s.sessions, removedKeys)
	setAll(t, s.revoked, removedKeys)

	d.goBack(t, s)
	mustHave(t, s.sessions, removedKeys, 0)
	mustHave(t, s.revoked, removedKeys, len(removedKeys))
}

func TestRollback_CompleteSnapshotKeepsTheValuesThatWereSet(t *testing.T) {
	onEachDeployment(t, func(t *testing.T, d *deployment) {
		writer, subscriber, keys := d.open(t), d.open(t), Bulk("k", 20)
		written := MustNew[string, string](t, writer.client, "values", nil, cache.Policy{TTL: time.Hour})
		heard := MustNew[string, string](t, subscriber.client, "values", nil, cache.Policy{TTL: time.Hour})
		AwaitMarks(t, subscriber.client)
		for _, key := range keys {
			MustDo(t, written.Set(t.Context(), key, V1))
		}
		MustDo(t, writer.client.Close())
		Eventually(t, "the messages", func() bool { return heard.Stats().Received == uint64(len(keys)) })

		d.snapshot()
		ReplayAll(heard) // as if the last mark had preceded the writes
		d.goBack(t, subscriber)
		AwaitRepairs(t, subscriber.client)
		mustHave(t, MustNew[string, string](t, d.open(t).client, "values", nil, cache.Policy{TTL: time.Hour}), keys, len(keys))
	})
}
