package read

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

type textRows = *cache.Cache[int, string]

// inNewProcess runs a test with and without tracked dependencies. Each call of open returns a cache of a new client.
func inNewProcess(t *testing.T, test func(t *testing.T, open func(cache.Loader[int, string]) textRows)) {
	for name, tracked := range map[string]bool{"untracked": false, "tracked": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				redis := cachetest.NewRedis(t)
				test(t, func(loader cache.Loader[int, string]) textRows {
					client := redis.Open(cache.Config{Logger: slog.New(slog.DiscardHandler)})
					c := MustNew(t, client, "rows", loader, cache.Policy{TTL: time.Hour, TrackDependencies: tracked})
					_, _ = c.GetCached(t.Context(), 1) // waits for the client to start
					return c
				})
			})
		})
	}
}

// expectVisible reads the keys from 0 to n, of which the first may be missing.
func expectVisible(t *testing.T, c textRows, viewer string, n int) {
	t.Helper()
	var keys []int
	for key := range n + 1 {
		keys = append(keys, key)
	}
	rows, err := c.GetMany(seeing(viewer), keys)
	for _, key := range keys[1:] {
		if rows[key] != viewer || err != nil {
			t.Fatalf("got %v, %v", rows, err)
		}
	}
}

func loadIfValid(ctx context.Context, id int) (string, error) {
	if id == 0 {
		return "", cache.ErrNotFound
	}
	return visible(ctx), nil
}

// Until a load had shown the key of the transaction, a batch used its connection concurrently.
func TestPrivate_ABatchUsesATransactionInTurn(t *testing.T) {
	constant := func(context.Context) (string, error) { return "all", nil }
	for name, before := range map[string]func(context.Context, textRows){
		"as the first call":   func(context.Context, textRows) {},
		"after a row":         func(ctx context.Context, c textRows) { _, _ = c.Get(ctx, 9) },
		"after a missing row": func(ctx context.Context, c textRows) { _, _ = c.Get(ctx, 0) },
		"after a Fetch":       func(ctx context.Context, c textRows) { _, _ = c.Fetch(ctx, 9, constant) },
		"after an Update":     func(ctx context.Context, c textRows) { _, _ = c.Update(ctx, 9, constant) },
	} {
		for viewer, want := range map[string]time.Duration{"uncommitted": 4 * time.Millisecond, "all": time.Millisecond} {
			t.Run(name+"/"+viewer, func(t *testing.T) {
				inNewProcess(t, func(t *testing.T, open func(cache.Loader[int, string]) textRows) {
					c := open(cache.Single(loadIfValid))
					before(t.Context(), c)
					began := time.Now()
					expectVisible(t, c, viewer, 4)
					if took := time.Since(began); took != want {
						t.Errorf("4 queries of a millisecond took %v", took)
					}
				})
			})
		}
	}
}

func TestPrivate_ABatchThatIsRepeatedForEachKeyUsesATransactionInTurn(t *testing.T) {
	inNewProcess(t, func(t *testing.T, open func(cache.Loader[int, string]) textRows) {
		c := open(func(ctx context.Context, ids []int) (map[int]string, error) {
			row, err := loadIfValid(ctx, ids[0])
			return map[int]string{ids[0]: row}, err
		})
		expectVisible(t, c, "uncommitted", 4)
	})
}

func TestPrivate_ThePartsOfABatchUseATransactionInTurn(t *testing.T) {
	inNewProcess(t, func(t *testing.T, open func(cache.Loader[int, string]) textRows) {
		failing := open(cache.Single(func(context.Context, int) (string, error) {
			time.Sleep(15 * time.Millisecond)
			return "", errors.New("too many connections")
		}))
		c := open(cache.Single(loadVisible))
		var other sync.WaitGroup
		defer other.Wait()
		other.Go(func() { _, _ = failing.Get(t.Context(), 1) }) // its lease delays that key
		synctest.Wait()
		expectVisible(t, c, "uncommitted", 60)
	})
}

func TestPrivate_ACallWithTheTransactionDoesNotWaitForOneThatNeedsIt(t *testing.T) {
	inNewProcess(t, func(t *testing.T, open func(cache.Loader[int, string]) textRows) {
		var inner textRows
		c := open(cache.Single(func(ctx context.Context, id int) (string, error) {
			if id == 0 {
				visible(ctx)
			} else {
				time.Sleep(time.Microsecond) // it starts the inner load while key 0 has the transaction
			}
			return inner.Get(ctx, 1)
		}))
		inner = MustNew(t, c.Client(), "inner", cache.Single(loadVisible), cache.Policy{TTL: time.Hour})
		expectVisible(t, c, "uncommitted", 1)
	})
}

func TestPrivate_TheWaitForATransactionEndsWithTheLoad(t *testing.T) {
	inNewProcess(t, func(t *testing.T, open func(cache.Loader[int, string]) textRows) {
		stuck := make(chan struct{})
		defer close(stuck)
		found := make(chan bool, 3)
		c := open(cache.Single(func(ctx context.Context, _ int) (string, error) {
			hasTx := ctx.Value(pendingKey{}) != nil
			found <- hasTx
			if hasTx {
				<-stuck
			}
			return "", nil
		}))
		rows, err := c.GetMany(seeing("uncommitted"), []int{1, 2, 3})
		if len(rows) != 0 || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, %v", rows, err)
		}
		if got := [...]bool{<-found, <-found, <-found}; got != [...]bool{true, false, false} {
			t.Errorf("the calls have found the transaction: %v", got)
		}
	})
}

// A call waits for its turn while it holds a lock that the call with the turn needs. No such load succeeded, so none showed the key.
func TestPrivate_ALoadThatTimesOutShowsTheKeyOfItsTransaction(t *testing.T) {
	inNewProcess(t, func(t *testing.T, open func(cache.Loader[int, string]) textRows) {
		locked := make(chan struct{}, 1)
		query := func(ctx context.Context) string {
			locked <- struct{}{}
			defer func() { <-locked }()
			return visible(ctx)
		}
		c := open(cache.Single(func(ctx context.Context, _ int) (string, error) {
			query(ctx)
			return query(ctx), nil
		}))
		_, _ = c.GetMany(seeing("uncommitted"), []int{1, 2})
		expectVisible(t, c, "uncommitted", 4)

		expectVisible(t, c, "all", 4)
		synctest.Wait()
		loads := c.Stats().Loads
		expectVisible(t, c, "all", 4)
		if n := c.Stats().Loads - loads; n != 0 {
			t.Errorf("%d loads for cached rows outside the transaction", n)
		}
	})
}
