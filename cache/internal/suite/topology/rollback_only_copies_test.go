package topology

import (
	"context"
	"testing"
	"time"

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
		"failing": cache.Single(func(context.Context, string) (string, error) { return "", ErrDatabase }),
	}
	keys := Bulk("set", 20)
	fetch := func(t *testing.T, c *cache.Cache[string, string], row string) string {
		return Must(c.Fetch(t.Context(), "fetched", func(context.Context) (string, error) { return row, nil }))
	}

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
			setAll(t, c, keys)
			fetch(t, c, V0)
		}
		AwaitIdle(t, writer.client)
		d.snapshot()
		for _, c := range written {
			MustDo(t, c.Invalidate(t.Context(), "fetched"))
		}
		MustDo(t, writer.client.Close())

		restarted, caches := open()
		for _, c := range caches {
			fetch(t, c, V1)
			_, _ = c.Get(t.Context(), "absent") // calls the stub
		}
		d.goBack(t, restarted)
		AwaitRepairs(t, restarted.client)

		for name, c := range caches {
			if got := fetch(t, c, V2); got != V2 {
				t.Errorf("%s: Fetch returned %q from before the loss", name, got)
			}
			if restarted.log.Count(`replication lag" cache=`+name) == 0 {
				t.Errorf("%s: the loss is not in the log:\n%s", name, restarted.log)
			}
		}
		AwaitIdle(t, restarted.client)
		_, later := open()
		for name := range loaders {
			for _, c := range []*cache.Cache[string, string]{caches[name], later[name]} {
				mustRead(t, c, keys[0], V1, cache.TierRedis)
				mustHave(t, c, keys, len(keys))
				if got := fetch(t, c, V3); got != V2 {
					t.Errorf("%s: Fetch returned %q, not the entry from after the loss", name, got)
				}
			}
		}
	})
}

// openAfterWriter returns a process that has called no loader. Before it, another has loaded rows and written one through,
// and then changed all of them. beforeSnapshot runs while the data is still old.
func (d *deployment) openAfterWriter(t *testing.T, beforeSnapshot func()) *service {
	loader := d.open(t)
	d.fill(t, loader)
	MustDo(t, loader.rows.Set(t.Context(), "written", V0))
	MustDo(t, loader.client.Close())
	beforeSnapshot()
	d.snapshot()

	writer := d.open(t)
	d.remove(t, writer)
	d.Put("written", V1)
	MustDo(t, writer.rows.Invalidate(t.Context(), "written"))
	MustDo(t, writer.client.Close())
	return d.open(t)
}

// After a deploy, a process can have had only hits, and so cannot tell its own loader from a stub.
func TestRollback_BeyondTheReplayInvalidatesACacheThatAnotherProcessHasLoaded(t *testing.T) {
	onEachDeployment(t, func(t *testing.T, d *deployment) {
		witness := d.openAfterWriter(t, func() {})
		d.goBack(t, witness)
		AwaitRepairs(t, witness.client)

		later := d.open(t)
		mustRead(t, later.rows, removedKeys[0], V1, cache.TierLoader)
		mustRead(t, later.rows, "written", V1, cache.TierLoader)
	})
}

// Earlier releases do not record that a loader works.
func TestRollback_BeyondTheReplayDiscardsLoadedRowsWithoutARecordOfTheLoader(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d := standaloneDeployment(t)
	witness := d.openAfterWriter(t, func() {
		admin := d.nodes()[0].Admin()
		records := Must(admin.Keys(t.Context(), "*:c:::source:*").Result())
		if len(records) != 1 {
			t.Fatalf("the records are %q, want one for the rows", records)
		}
		MustDo(t, admin.Del(t.Context(), records...).Err())
	})
	d.goBack(t, witness)
	AwaitRepairs(t, witness.client)

	mustRead(t, witness.rows, "written", V0, cache.TierRedis)
	mustRead(t, witness.rows, removedKeys[0], V1, cache.TierLoader)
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
