package load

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
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// revokedLoad is a load of v1 whose lease other instances are waiting for. The row has changed to v2 since, and a
// second load holds a new lease.
type revokedLoad struct {
	first, second *Gate
	holder        *Instance
	waiters       []*Instance
	results       []<-chan Answer[string]
}

// startRevokedLoad requires fake time and instances without a bus, so that the waiters do not notice the free lease.
func startRevokedLoad(t *testing.T, w *World, byHolder bool, options ...func(*Setup)) (r revokedLoad) {
	r.holder = w.Instance(t, options...)
	writer := w.Instance(t, options...)
	if byHolder {
		writer = r.holder
	}
	for range 5 {
		r.waiters = append(r.waiters, w.Instance(t, options...))
	}
	r.first, _ = w.StartHeld(t, r.holder, "k")
	for _, i := range r.waiters {
		r.results = append(r.results, i.StartGet(t.Context(), "k"))
	}
	synctest.Sleep(time.Millisecond) // orders the reads before the change
	w.Change(t, writer, "k", V2)
	r.second, _ = w.StartHeld(t, writer, "k")
	return r
}

func TestHotKey_WaitersGetTheResultOfARevokedLease(t *testing.T) {
	for name, c := range map[string]struct {
		byHolder, absent bool
		option           func(*Setup)
	}{
		"the holder invalidates": {byHolder: true, option: func(*Setup) {}},
		"Redis refuses the fill": {option: func(*Setup) {}},
		"missing row":            {absent: true, option: func(*Setup) {}},
		"tags":                   {option: Tagged},
	} {
		t.Run(name, func(t *testing.T) {
			InFakeWorld(t, func(t *testing.T, w *World) {
				want := Answer[string]{Err: cache.ErrNotFound}
				if !c.absent {
					w.Put("k", V1)
					want = Answer[string]{Value: V1}
				}
				r := startRevokedLoad(t, w, c.byHolder, c.option, LocalTTL(time.Minute))
				r.first.Open()
				for _, result := range r.results {
					if got := Receive(t, "a waiter", result); got.Value != want.Value || !errors.Is(got.Err, want.Err) {
						t.Errorf("a waiter got %v, want %v", got, want)
					}
				}
				if w.Loads() != 2 {
					t.Errorf("%d loads, want one per lease", w.Loads())
				}
				// Later reads get neither the handoff nor a local copy of it.
				later := r.waiters[0].StartGet(t.Context(), "k")
				synctest.Wait()
				r.second.Open()
				Receive(t, "the later read", later).Must(t, V2)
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
			InFakeWorld(t, func(t *testing.T, w *World) {
				w.Put("k", V1)
				r := startRevokedLoad(t, w, false, LocalTTL(100*time.Millisecond))
				later := r.waiters[0].StartGet(read(t.Context()), "k")
				synctest.Wait()
				r.first.Open()
				Receive(t, "the waiter", r.results[0]).Must(t, V1)
				r.second.Open()
				Receive(t, "the later read", later).Must(t, V2)
			})
		})
	}
}

// One instance invalidates a key five times per load, and takes each new lease.
func TestHotKey_WaitIsBoundedWithoutAStampede(t *testing.T) {
	const loadTime, rounds = 100 * time.Millisecond, 50
	InFakeWorld(t, func(t *testing.T, w *World) {
		slow := func(s *Setup) {
			s.Loader = func(ctx context.Context, keys []string) (map[string]string, error) {
				defer time.Sleep(loadTime)
				return w.Load(ctx, keys)
			}
		}
		busy := w.Instance(t, slow)
		var others []*Instance
		for range 10 {
			others = append(others, w.Instance(t, slow))
		}
		var reads sync.WaitGroup
		for round := range rounds {
			w.Change(t, busy, "k", fmt.Sprintf("%03d", round))
			reads.Go(func() { _, _ = busy.Get(t.Context(), "k") })
			synctest.Wait()
			reads.Go(func() {
				began := time.Now()
				got, err := others[round%len(others)].Get(cache.Consistent(t.Context()), "k")
				if took := time.Since(began); err != nil || got < fmt.Sprintf("%03d", round) || took > 2*loadTime {
					t.Errorf("round %d: Get = %q, %v after %v", round, got, err, took)
				}
			})
			synctest.Sleep(loadTime / 5)
		}
		if reads.Wait(); w.Loads() != rounds {
			t.Errorf("%d loads for %d invalidations", w.Loads(), rounds)
		}
	})
}

func TestHotKey_HandoffIsOnTheNodeOfItsEntryAndExpires(t *testing.T) {
	cluster, db := redistest.StartCluster(t), &Source{Rows: map[string]string{"k": V1}}
	client := Open(t, cluster.Client(t), cache.Config{ReadBudget: Patience, WriteBudget: Patience})
	rows := MustNew(t, client, "row", db.Load, cache.Policy{TTL: time.Hour})
	load := db.Hold(t)
	first := Start(func() (string, error) { return rows.Get(t.Context(), "k") })
	load.Await(t, "the load")
	MustDo(t, rows.Invalidate(t.Context(), "k"))
	node := cluster.NodeFor(PhysicalKey(t, rows, "k"))
	commands := node.Commands(t, func() {
		load.Open()
		Receive(t, "the read", first).Must(t, V1)
		AwaitIdle(t, client)
	})
	if commands["set"] != 1 {
		t.Errorf("the entry's node saw %v, want one SET", commands)
	}
	Eventually(t, "the handoff has expired", func() bool { return len(node.Admin().Keys(t.Context(), "*handoff*").Val()) == 0 })
}

func TestGet_LeasesWithItsReadAfterAnotherInstanceInvalidates(t *testing.T) {
	w := NewWorldOn(t, redistest.Start(t))
	w.Put("k", V1)
	a, b := w.Instance(t, WithHeartbeat(time.Minute)), w.Instance(t, WithHeartbeat(time.Minute))
	a.AwaitLive(t)
	b.AwaitLive(t)
	b.AwaitLocal(t, "k", V1)
	w.Change(t, a, "k", V2)
	Eventually(t, "the message", func() bool { return b.Stats().Received > 0 })
	var load *Gate
	seen := w.Server.Commands(t, func() { load, _ = w.StartHeld(t, b, "k") })
	load.Open()
	if maps.DeleteFunc(seen, func(name string, _ int) bool { return !strings.Contains("get mget set evalsha eval", name) }); !maps.Equal(seen, map[string]int{"set": 1}) {
		t.Errorf("before the loader started, the server saw %v, want one SET", seen)
	}
}

// A write also sends a message, so the read that follows tries to take a lease although there is a value.
func TestGet_HitsAfterAWriteWhileRedisRefusesWrites(t *testing.T) {
	for name, setting := range map[string][2]string{"out of memory": {"maxmemory", "1"}, "too few replicas": {"min-replicas-to-write", "1"}} {
		t.Run(name, func(t *testing.T) {
			w := NewWorldOn(t, redistest.Start(t))
			a, b := w.Instance(t, WithHeartbeat(time.Minute)), w.Instance(t, WithHeartbeat(time.Minute))
			a.AwaitLive(t)
			b.AwaitLive(t)
			w.Put("k", V1)
			b.AwaitLocal(t, "k", V1)
			MustDo(t, a.Set(t.Context(), "k", V2))
			Eventually(t, "the message", func() bool { return b.Stats().Received > 0 })
			MustDo(t, w.Server.Admin().ConfigSet(t.Context(), setting[0], setting[1]).Err())
			b.MustGetFrom(t, "k", V2, cache.TierRedis)
		})
	}
}

// The first read after an invalidation also takes the lease, so unlike a GET, the transport cannot resend it.
func TestFirstReadAfterInvalidation_SurvivesAClosedConnection(t *testing.T) {
	w := NewWorld(t)
	proxy := redistest.NewProxy(t, w.Server.Addr())
	a := w.Instance(t, Through(proxy))
	w.Put("k", V1)
	a.MustGet(t, "k", V1)
	AwaitIdle(t, a.Client)
	w.Put("k", V2)
	MustDo(t, a.Invalidate(t.Context(), "k"))
	proxy.DropReply(1, "\r\nnx\r\n", false)
	a.MustGet(t, "k", V2)
	AwaitIdle(t, a.Client)
	if dropped := proxy.Stats().Dropped; dropped != 1 {
		t.Fatalf("%d replies were lost, want 1", dropped)
	}
	w.Holds(t, a, "k", V2)
}
