package cache_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// revokedLoad is a load of v1 whose lease other instances are waiting for. The row has changed to v2 since, and a
// second load holds a new lease.
type revokedLoad struct {
	first, second *gate
	holder        *instance
	waiters       []*instance
	results       []<-chan answer[string]
}

// startRevokedLoad requires fake time and instances without a bus, so that the waiters do not notice the free lease.
func startRevokedLoad(t *testing.T, w *world, byHolder bool, options ...func(*setup)) (r revokedLoad) {
	r.holder = w.instance(t, options...)
	writer := w.instance(t, options...)
	if byHolder {
		writer = r.holder
	}
	for range 5 {
		r.waiters = append(r.waiters, w.instance(t, options...))
	}
	r.first, _ = w.startHeld(t, r.holder, "k")
	for _, i := range r.waiters {
		r.results = append(r.results, i.startGet(t.Context(), "k"))
	}
	time.Sleep(time.Millisecond) // orders the reads before the change
	synctest.Wait()
	w.change(t, writer, "k", v2)
	r.second, _ = w.startHeld(t, writer, "k")
	return r
}

func TestHotKey_WaitersGetTheResultOfARevokedLease(t *testing.T) {
	for name, c := range map[string]struct {
		byHolder, absent bool
		option           func(*setup)
	}{
		"the holder invalidates": {byHolder: true, option: func(*setup) {}},
		"Redis refuses the fill": {option: func(*setup) {}},
		"missing row":            {absent: true, option: func(*setup) {}},
		"tags":                   {option: tagged},
	} {
		t.Run(name, func(t *testing.T) {
			inFakeWorld(t, func(t *testing.T, w *world) {
				want := answer[string]{err: cache.ErrNotFound}
				if !c.absent {
					w.put("k", v1)
					want = answer[string]{value: v1}
				}
				r := startRevokedLoad(t, w, c.byHolder, c.option, localTTL(time.Minute))
				r.first.open()
				for _, result := range r.results {
					if got := receive(t, "a waiter", result); got.value != want.value || !errors.Is(got.err, want.err) {
						t.Errorf("a waiter got %v, want %v", got, want)
					}
				}
				if w.loads() != 2 {
					t.Errorf("%d loads, want one per lease", w.loads())
				}
				// Later reads get neither the handoff nor a local copy of it.
				later := r.waiters[0].startGet(t.Context(), "k")
				synctest.Wait()
				r.second.open()
				receive(t, "the later read", later).must(t, v2)
			})
		})
	}
}

func TestHotKey_HandoffIsNotSharedWithLaterCallers(t *testing.T) {
	for name, read := range map[string]func(context.Context) context.Context{
		"beyond LocalTTL": func(ctx context.Context) context.Context { time.Sleep(200 * time.Millisecond); return ctx },
		"consistent":      cache.Consistent,
	} {
		t.Run(name, func(t *testing.T) {
			inFakeWorld(t, func(t *testing.T, w *world) {
				w.put("k", v1)
				r := startRevokedLoad(t, w, false, localTTL(100*time.Millisecond))
				later := r.waiters[0].startGet(read(t.Context()), "k")
				synctest.Wait()
				r.first.open()
				receive(t, "the waiter", r.results[0]).must(t, v1)
				r.second.open()
				receive(t, "the later read", later).must(t, v2)
			})
		})
	}
}

// One instance invalidates a key five times per load, and takes each new lease.
func TestHotKey_WaitIsBoundedWithoutAStampede(t *testing.T) {
	const loadTime, rounds = 100 * time.Millisecond, 50
	inFakeWorld(t, func(t *testing.T, w *world) {
		slow := func(s *setup) {
			s.loader = func(ctx context.Context, keys []string) (map[string]string, error) {
				defer time.Sleep(loadTime)
				return w.load(ctx, keys)
			}
		}
		busy := w.instance(t, slow)
		var others []*instance
		for range 10 {
			others = append(others, w.instance(t, slow))
		}
		var reads sync.WaitGroup
		for round := range rounds {
			w.change(t, busy, "k", fmt.Sprintf("%03d", round))
			reads.Go(func() { _, _ = busy.Get(t.Context(), "k") })
			synctest.Wait()
			reads.Go(func() {
				began := time.Now()
				got, err := others[round%len(others)].Get(cache.Consistent(t.Context()), "k")
				if took := time.Since(began); err != nil || got < fmt.Sprintf("%03d", round) || took > 2*loadTime {
					t.Errorf("round %d: Get = %q, %v after %v", round, got, err, took)
				}
			})
			time.Sleep(loadTime / 5)
			synctest.Wait()
		}
		if reads.Wait(); w.loads() != rounds {
			t.Errorf("%d loads for %d invalidations", w.loads(), rounds)
		}
	})
}

func TestHotKey_HandoffIsOnTheNodeOfItsEntryAndExpires(t *testing.T) {
	cluster, db := redistest.StartCluster(t), &source{rows: map[string]string{"k": v1}}
	client := open(t, cluster.Client(t), cache.Config{ReadBudget: patience, WriteBudget: patience})
	rows := mustNew(t, client, "row", db.load, cache.Policy{TTL: time.Hour})
	load := db.hold(t)
	first := start(func() (string, error) { return rows.Get(t.Context(), "k") })
	load.await(t, "the load")
	mustDo(t, rows.Invalidate(t.Context(), "k"))
	node := cluster.NodeFor(rows.PhysicalKey(t, "k"))
	commands := node.Commands(t, func() {
		load.open()
		receive(t, "the read", first).must(t, v1)
		client.Idle(t)
	})
	if commands["set"] != 1 {
		t.Errorf("the entry's node saw %v, want one SET", commands)
	}
	eventually(t, "the handoff has expired", func() bool { return len(node.Admin().Keys(t.Context(), "*handoff*").Val()) == 0 })
}

func TestGet_LeasesWithItsReadAfterAnotherInstanceInvalidates(t *testing.T) {
	w := newWorldOn(t, redistest.Start(t))
	w.put("k", v1)
	a, b := w.instance(t, withHeartbeat(time.Minute)), w.instance(t, withHeartbeat(time.Minute))
	a.awaitLive(t)
	b.awaitLive(t)
	b.awaitLocal(t, "k", v1)
	w.change(t, a, "k", v2)
	eventually(t, "the message", func() bool { return b.Stats().Received > 0 })
	var load *gate
	seen := w.server.Commands(t, func() { load, _ = w.startHeld(t, b, "k") })
	load.open()
	if maps.DeleteFunc(seen, func(name string, _ int) bool { return !strings.Contains("get mget set evalsha eval", name) }); !maps.Equal(seen, map[string]int{"set": 1}) {
		t.Errorf("before the loader started, the server saw %v, want one SET", seen)
	}
}

// A write also sends a message, so the read that follows tries to take a lease although there is a value.
func TestGet_HitsAfterAWriteWhileRedisRefusesWrites(t *testing.T) {
	for name, setting := range map[string][2]string{"out of memory": {"maxmemory", "1"}, "too few replicas": {"min-replicas-to-write", "1"}} {
		t.Run(name, func(t *testing.T) {
			w := newWorldOn(t, redistest.Start(t))
			a, b := w.instance(t, withHeartbeat(time.Minute)), w.instance(t, withHeartbeat(time.Minute))
			a.awaitLive(t)
			b.awaitLive(t)
			w.put("k", v1)
			b.awaitLocal(t, "k", v1)
			mustDo(t, a.Set(t.Context(), "k", v2))
			eventually(t, "the message", func() bool { return b.Stats().Received > 0 })
			mustDo(t, w.server.Admin().ConfigSet(t.Context(), setting[0], setting[1]).Err())
			b.mustGetFrom(t, "k", v2, cache.TierRedis)
		})
	}
}

// The first read after an invalidation also takes the lease, so unlike a GET, the transport cannot resend it.
func TestFirstReadAfterInvalidation_SurvivesAClosedConnection(t *testing.T) {
	w := newWorld(t)
	proxy := redistest.NewProxy(t, w.server.Addr())
	a := w.instance(t, through(proxy))
	w.put("k", v1)
	a.mustGet(t, "k", v1)
	a.client.Idle(t)
	w.put("k", v2)
	mustDo(t, a.Invalidate(t.Context(), "k"))
	proxy.DropReply(1, "\r\nnx\r\n", false)
	a.mustGet(t, "k", v2)
	a.client.Idle(t)
	if dropped := proxy.Stats().Dropped; dropped != 1 {
		t.Fatalf("%d replies were lost, want 1", dropped)
	}
	w.holds(t, a, "k", v2)
}
