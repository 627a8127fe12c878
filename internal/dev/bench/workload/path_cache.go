package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"golang.org/x/sync/errgroup"

	"github.com/go-nearside/nearside/cache"
)

// testCache is a nearside cache in front of a synthetic source.
type testCache[V any] struct {
	rdb    redis.UniversalClient // closed by close
	client *cache.Client
	rows   *cache.Cache[string, V]
	row    func(i int) V
	calls  atomic.Int64 // loader calls
	sealed atomic.Bool  // loads fail, because only hits are being measured
}

var errSealed = errors.New("a hit was expected, and the source was asked")

// openCache opens a cache and waits for its bus. Each load takes the given time. Entries from earlier runs of
// the row remain in Redis.
func openCache[V any](
	j job, row func(i int) V, takes time.Duration, p cache.Policy, hooks ...cache.Hooks[string, V],
) (*testCache[V], error) {
	n := &testCache[V]{rdb: j.client(), row: row}
	// Long budgets keep a busy machine from measuring the fallback path.
	client, err := cache.Open(n.rdb, cache.Config{ReadBudget: 5 * time.Second, WriteBudget: 5 * time.Second})
	if err != nil {
		return nil, err
	}
	n.client = client
	if n.rows, err = cache.New(client, j.row, n.load(takes), p, hooks...); err == nil {
		err = await(func() error {
			if !client.Bus().Live() {
				return errors.New("the bus is not live")
			}
			return nil
		})
	}
	if err != nil {
		n.close()
		return nil, err
	}
	return n, nil
}

func (n *testCache[V]) load(takes time.Duration) cache.Loader[string, V] {
	return func(_ context.Context, keys []string) (map[string]V, error) {
		n.calls.Add(1)
		if n.sealed.Load() {
			return nil, errSealed
		}
		time.Sleep(takes)
		rows := make(map[string]V, len(keys))
		for _, key := range keys {
			i, err := index(key)
			if err != nil {
				return nil, err
			}
			rows[key] = n.row(i)
		}
		return rows, nil
	}
}

// fill loads the first count keys into both tiers, and seals the source.
func (n *testCache[V]) fill(count int) error {
	const batch = 500
	var calls errgroup.Group
	calls.SetLimit(4)
	for from := 0; from < count; from += batch {
		calls.Go(func() error {
			var some []string
			for i := from; i < min(from+batch, count); i++ {
				some = append(some, nthKey(i))
			}
			got, err := n.rows.GetMany(context.Background(), some)
			if err == nil && len(got) != len(some) {
				err = fmt.Errorf("%d of %d keys", len(got), len(some))
			}
			return err
		})
	}
	err := calls.Wait()
	if err == nil {
		err = n.settle()
	}
	n.sealed.Store(true)
	return err
}

// settle waits for the background fills of all loads.
func (n *testCache[V]) settle() error {
	return await(func() error {
		s := n.rows.Stats()
		failed := s.FillsRefused + s.FillErrors
		if s.Fills+failed < s.Loads || s.InFlight > 0 || failed > s.Loads/100 {
			return fmt.Errorf("fills of Redis are missing: %+v", s)
		}
		return nil
	})
}

// local counts how many of the first count keys are local hits. As a side effect, it may cache the others.
func (n *testCache[V]) local(count int) (held int, err error) {
	for i := range count {
		r, err := n.rows.GetResult(context.Background(), nthKey(i))
		if err != nil {
			return 0, err
		}
		if r.Tier == cache.TierLocal {
			held++
		}
	}
	return held, nil
}

// fillLocal is like fill, and waits until every key is in the local tier.
func (n *testCache[V]) fillLocal(count int) error {
	if err := n.fill(count); err != nil {
		return err
	}
	return await(func() error {
		held, err := n.local(count)
		if err == nil && held < count {
			err = fmt.Errorf("only %d of %d keys are in the local tier", held, count)
		}
		return err
	})
}

func (n *testCache[V]) trips() uint64 { return n.client.Stats().RoundTrips }

func (n *testCache[V]) close() {
	n.client.Close()
	n.rdb.Close()
}
