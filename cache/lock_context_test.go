package cache_test

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/lock"
)

func newLocker(t *testing.T, w *world, i *instance) *lock.Locker {
	locker, err := lock.New(i.rdb, lock.Options{Namespace: w.namespace, Budget: 10 * time.Second})
	mustDo(t, err)
	t.Cleanup(func() { locker.Close() })
	return locker
}

// The instances have no bus, so only the lock's context keeps them from reading their local copies.
func TestLockContext_IncrementsAreNotLost(t *testing.T) {
	const instances, increments = 3, 100
	w := newWorld(t)
	mustDo(t, w.instance(t, withoutLoader).Set(t.Context(), "n", "0"))
	var workers sync.WaitGroup
	for range instances {
		i := w.instance(t, withoutLoader)
		locker := newLocker(t, w, i)
		workers.Go(func() {
			for range increments {
				if err := locker.Do(t.Context(), "n", func(ctx context.Context, _ *lock.Lease) error {
					text, err := i.Get(ctx, "n")
					if err != nil {
						return err
					}
					n, _ := strconv.Atoi(text)
					return i.Set(ctx, "n", strconv.Itoa(n+1))
				}); err != nil {
					t.Error(err)
				}
			}
		})
	}
	workers.Wait()
	w.instance(t, withoutLoader).mustGet(t, "n", strconv.Itoa(instances*increments))
}

func TestLockContext_LongLeaseGetsLocalHits(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		w.put("k", v0)
		i := w.liveInstance(t)
		i.mustGet(t, "k", v0)
		lease, err := newLocker(t, w, i).Acquire(t.Context(), "leader")
		mustDo(t, err)
		tx, finish := cache.InTx(lease.Context())
		defer finish()
		for _, want := range []cache.Tier{cache.TierRedis, cache.TierRedis, cache.TierLocal} {
			time.Sleep(4 * time.Second)
			for _, ctx := range []context.Context{lease.Context(), cache.OutsideTx(tx)} {
				if r, err := i.GetResult(ctx, "k"); r.Tier != want || err != nil {
					t.Errorf("GetResult = %+v, %v; want a value from %v", r, err, want)
				}
			}
		}
	})
}
