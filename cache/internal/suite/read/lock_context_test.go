package read

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/lock"
)

func newLocker(t *testing.T, w *World, i *Instance) *lock.Locker {
	locker, err := lock.New(i.RDB, lock.Options{Namespace: w.Namespace, Budget: 10 * time.Second})
	MustDo(t, err)
	t.Cleanup(func() { locker.Close() })
	return locker
}

// The instances have no bus, so only the lock's context keeps them from reading their local copies.
func TestLockContext_IncrementsAreNotLost(t *testing.T) {
	const instances, increments = 3, 100
	w := NewWorld(t)
	MustDo(t, w.Instance(t, WithoutLoader).Set(t.Context(), "n", "0"))
	var workers sync.WaitGroup
	for range instances {
		i := w.Instance(t, WithoutLoader)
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
	w.Instance(t, WithoutLoader).MustGet(t, "n", strconv.Itoa(instances*increments))
}

func TestLockContext_LongLeaseGetsLocalHits(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		w.Put("k", V0)
		i := w.LiveInstance(t)
		i.MustGet(t, "k", V0)
		lease, err := newLocker(t, w, i).Acquire(t.Context(), "leader")
		MustDo(t, err)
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
