package topology

import (
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// In these tests Redis goes back to a snapshot that is older than the only process, which therefore cannot replay anything.

var anHour = cache.Policy{TTL: time.Hour}

// The first releases required a loader, so some programs keep their only copies in a cache with a stub.
func TestRollback_BeyondTheReplayKeepsValuesThatWereSetAndDiscardsFetchedOnes(t *testing.T) {
	loaders := map[string]cache.Loader[string, string]{
		"none":    nil,
		"empty":   func(context.Context, []string) (map[string]string, error) { return nil, nil },
		"absent":  cache.Single(func(context.Context, string) (string, error) { return "", cache.ErrNotFound }),
		"zero":    cache.Single(func(context.Context, string) (string, error) { return "", nil }),
		"key":     cache.Single(func(_ context.Context, key string) (string, error) { return key, nil }),
		"failing": cache.Single(func(context.Context, string) (string, error) { return "", ErrDatabase }),
	}
	keys := append(Bulk("set", 20), "added")

	onEachDeployment(t, func(t *testing.T, d *deployment) {
		open := func() (*service, map[string]*cache.Cache[string, string]) {
			s, caches := d.open(t), map[string]*cache.Cache[string, string]{}
			for name, loader := range loaders {
				caches[name] = MustNew(t, s.client, name, loader, anHour)
			}
			return s, caches
		}
		writer, written := open()
		for _, c := range written {
			Must(c.Add(t.Context(), "added", V1))
			setAll(t, c, keys[:20])
			fetch(t, c, "fetched", V0)
			fetch(t, c, "untouched", V0)
		}
		AwaitIdle(t, writer.client)
		d.snapshot()
		for _, c := range written {
			MustDo(t, c.Invalidate(t.Context(), "fetched", "untouched"))
		}
		MustDo(t, writer.client.Close())

		restarted, caches := open()
		for _, c := range caches {
			fetch(t, c, "fetched", V1)
			_, _ = c.Get(t.Context(), "absent") // calls the stub
		}
		d.goBack(t, restarted)
		AwaitRepairs(t, restarted.client)

		for name, c := range caches {
			if got := fetch(t, c, "fetched", V2); got != V2 {
				t.Errorf("%s: Fetch returned %q from before the loss", name, got)
			}
			if restarted.log.Count(`replication lag" cache=`+name) == 0 {
				t.Errorf("%s: the loss is not in the log:\n%s", name, restarted.log)
			}
		}
		AwaitIdle(t, restarted.client)
		_, later := open()
		for name := range loaders {
			if got := fetch(t, later[name], "untouched", V2); got != V2 {
				t.Errorf("%s: Fetch returned %q from before the loss to a later process", name, got)
			}
			for _, c := range []*cache.Cache[string, string]{caches[name], later[name]} {
				mustRead(t, c, keys[0], V1, cache.TierRedis)
				mustRead(t, c, "added", V1, cache.TierRedis)
				mustHave(t, c, keys, len(keys))
				if got := fetch(t, c, "fetched", V3); got != V2 {
					t.Errorf("%s: Fetch returned %q, not the entry from after the loss", name, got)
				}
			}
		}
	})
}

func fetch(t *testing.T, c *cache.Cache[string, string], key, row string) string {
	return Must(c.Fetch(t.Context(), key, func(context.Context) (string, error) { return row, nil }))
}

// openAfterWriter returns a process that has called no loader. Before it, another has loaded rows and written one through,
// and then changed all of them.
func (d *deployment) openAfterWriter(t *testing.T) *service {
	writer := d.open(t)
	MustDo(t, writer.rows.Set(t.Context(), "written", V0))
	d.removeAfterSnapshot(t, writer)
	d.Put("written", V1)
	MustDo(t, writer.rows.Invalidate(t.Context(), "written"))
	MustDo(t, writer.client.Close())
	return d.open(t)
}

// After a deploy, a process can have had only hits, and so cannot tell its own loader from a stub.
func TestRollback_BeyondTheReplayInvalidatesACacheOnceItsLoaderReturnsARow(t *testing.T) {
	onEachDeployment(t, func(t *testing.T, d *deployment) {
		witness := d.openAfterWriter(t)
		d.goBack(t, witness)
		AwaitRepairs(t, witness.client)
		mustRead(t, witness.rows, "written", V0, cache.TierRedis)

		later := d.open(t)
		mustRead(t, later.rows, removedKeys[0], V1, cache.TierLoader)
		Eventually(t, "the written row", func() bool { return Must(witness.rows.Get(t.Context(), "written")) == V1 })

		// The loader of the witness has now returned a row too.
		CompleteDiscards(t, later.client)
		CompleteDiscards(t, witness.client)
		if n := witness.rows.Stats().InvalidatedAll + later.rows.Stats().InvalidatedAll; n != 1 {
			t.Errorf("the cache was invalidated %d times", n)
		}
	})
}

func TestRollback_CloseInvalidatesACacheWhoseLoaderHasJustReturnedARow(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	for name, closesCacheFirst := range map[string]bool{"of the client": false, "of the cache": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := standaloneDeployment(t)
			witness := d.openAfterWriter(t)
			d.goBack(t, witness)
			MustDo(t, witness.client.Close())

			job := d.open(t)
			mustRead(t, job.rows, removedKeys[0], V1, cache.TierLoader)
			if closesCacheFirst {
				MustDo(t, job.rows.Close())
			}
			MustDo(t, job.client.Close())
			mustRead(t, d.open(t).rows, "written", V1, cache.TierLoader)
		})
	}
}

// Close has a deadline, so it must not wait for one cache after another. Here the first repair waits for a second one.
func TestRollback_CloseRepairsManyCachesConcurrently(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d, ctx := standaloneDeployment(t), t.Context()
	loaded, fetched := Bulk("loaded", 100), Bulk("fetched", 100)
	open := func(s *service) map[string]*cache.Cache[string, string] {
		caches := map[string]*cache.Cache[string, string]{}
		for i := range loaded {
			caches[loaded[i]] = MustNew(t, s.client, loaded[i], d.Load, anHour)
			caches[fetched[i]] = MustNew[string, string](t, s.client, fetched[i], nil, anHour)
		}
		return caches
	}
	writer := d.open(t)
	for _, c := range open(writer) {
		fetch(t, c, "k", V0)
		MustDo(t, c.Set(ctx, "set", V0))
	}
	MustDo(t, writer.client.Close())
	d.snapshot()

	rendezvous := &pairingHandler{Handler: slog.DiscardHandler, text: "no process knows all", paired: make(chan struct{}), stop: ctx.Done()}
	config := cache.Config{Namespace: d.namespace, Heartbeat: 500 * time.Millisecond, Logger: slog.New(rendezvous)}
	witness := &service{client: Open(t, d.nodes()[0].Client(t), Patient(config))}
	Eventually(t, "a live bus", witness.client.Bus().Live)
	caches := open(witness)
	d.Put("row", V0)
	for _, name := range loaded {
		mustRead(t, caches[name], "row", V0, cache.TierLoader)
	}
	d.goBack(t, witness)
	MustDo(t, witness.client.Close())
	if n := rendezvous.seen.Load(); n != int64(len(caches)) {
		t.Errorf("%d of %d repairs were logged", n, len(caches))
	}

	caches = open(d.open(t))
	for name, c := range caches {
		if got := fetch(t, c, "k", V1); got != V1 {
			t.Errorf("%s: Fetch returned %q from before the loss", name, got)
		}
	}
	for _, name := range fetched {
		mustRead(t, caches[name], "set", V0, cache.TierRedis)
	}
}

// pairingHandler blocks the first record that contains a text until there is a second one.
type pairingHandler struct {
	slog.Handler
	text   string
	seen   atomic.Int64
	paired chan struct{}
	stop   <-chan struct{}
}

func (h *pairingHandler) Enabled(context.Context, slog.Level) bool { return true }
func (h *pairingHandler) WithAttrs([]slog.Attr) slog.Handler       { return h }

func (h *pairingHandler) Handle(_ context.Context, record slog.Record) error {
	if !strings.Contains(record.Message, h.text) {
		return nil
	}
	if h.seen.Add(1) == 2 {
		close(h.paired)
	}
	select {
	case <-h.paired:
	case <-h.stop:
	}
	return nil
}

// Without marks, nothing shows whether the new server has lost the changes that are too old to replay.
func TestRollback_SuspectedLossBeyondTheReplayInvalidatesOnlyCachesThatCanReload(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d := standaloneDeployment(t)
	type wrapped struct{ redis.UniversalClient }
	s := d.openOn(t, wrapped{d.nodes()[0].Client(t)})
	stub := MustNew(t, s.client, "stub", cache.Single(func(context.Context, string) (string, error) { return "", nil }), anHour)
	RememberRecent(s.rows, 5)
	RememberRecent(stub, 5)
	setAll(t, stub, intactKeys)
	Must(stub.Get(t.Context(), "absent"))
	d.removeAfterSnapshot(t, s)
	for _, key := range removedKeys {
		MustDo(t, stub.Invalidate(t.Context(), key))
	}

	d.crash()
	d.recover()
	Eventually(t, "both decisions", func() bool { return s.log.Count("too many changes just before a possible failover") >= 2 })
	AwaitRepairs(t, s.client)
	awaitReplay(t, s.client)
	later := d.open(t)
	mustRead(t, later.rows, removedKeys[0], V1, cache.TierLoader)
	mustRead(t, MustNew[string, string](t, later.client, "stub", nil, anHour), intactKeys[0], V1, cache.TierRedis)
}

// The snapshot is from before this process removed the TTL that v0.6.0 had set, and nothing would renew it.
func TestRollback_RemovesTheTTLOfARestoredEpoch(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d := standaloneDeployment(t)
	s := d.open(t)
	setAll(t, MustNew[string, string](t, s.client, "values", nil, anHour), intactKeys)
	admin, key := d.nodes()[0].Admin(), EpochKey(d.namespace, "values")
	MustDo(t, admin.Expire(t.Context(), key, time.Hour).Err())
	d.snapshot()
	MustDo(t, admin.Persist(t.Context(), key).Err())

	d.goBack(t, s)
	Eventually(t, "an epoch without a TTL", func() bool { return admin.PTTL(t.Context(), key).Val() == -1 })
}
