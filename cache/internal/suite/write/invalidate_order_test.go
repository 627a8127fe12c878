package write

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Another process can refill its local tier from Redis until the delete arrives. Invalidate must not return
// before then, so that the old value cannot be read from Redis afterward.
func TestInvalidate_DeletesFromRedisBeforeLocalRefill(t *testing.T) {
	OnBothTransports(t, func(t *testing.T, valved func(*Setup)) {
		for name, ttl := range map[string]time.Duration{"no local tier": cache.Off, "a short one": 20 * time.Millisecond} {
			t.Run(name, func(t *testing.T) {
				w := NewWorld(t)
				a, b := w.Instance(t, valved), w.Instance(t, LocalTTL(ttl))
				MustDo(t, a.Set(t.Context(), "k", V1))

				type seen struct {
					began time.Time
					value string
				}
				var mu sync.Mutex
				var all []seen
				count := func() int { mu.Lock(); defer mu.Unlock(); return len(all) }
				stop, stopped := make(chan struct{}), make(chan struct{})
				go func() {
					defer close(stopped)
					for {
						began := time.Now()
						v, err := b.Get(context.Background(), "k")
						if err != nil {
							t.Errorf("B: %v", err)
						}
						mu.Lock()
						all = append(all, seen{began, v})
						mu.Unlock()
						select {
						case <-stop:
							return
						case <-time.After(time.Millisecond / 2):
						}
					}
				}()
				defer func() { <-stopped }()
				defer close(stop)

				w.Put("k", V2)
				request := a.Valve.Before(t, a.DeleteOf(t, "k"))
				invalidated := a.StartInvalidate(t.Context(), "k")
				request.Await(t, "the delete")
				refills := b.Stats().RedisHits
				Eventually(t, "B refills from Redis while the delete is in transit", func() bool { return b.Stats().RedisHits >= refills+3 })
				select {
				case <-invalidated:
					t.Fatal("Invalidate returned before Redis had deleted")
				default:
				}
				request.Open()
				MustDo(t, Receive(t, "Invalidate", invalidated).Err)
				limit := time.Now()
				if ttl != cache.Off {
					limit = limit.Add(250 * time.Millisecond)
				}
				Eventually(t, "the time is over", func() bool { return time.Now().After(limit) })
				before := count()
				Eventually(t, "B keeps reading", func() bool { return count() >= before+100 })
				mu.Lock()
				defer mu.Unlock()
				for _, s := range all {
					if s.began.After(limit) && s.value != V2 {
						t.Fatalf("B read %q %v after the limit", s.value, s.began.Sub(limit))
					}
				}
			})
		}
	})
}

// A late message must not overwrite newer state, so messages carry keys and no values.
func TestInvalidate_BetweenSetsLeavesTheLastValue_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	rounds := 1000
	if testing.Short() {
		rounds = 100
	}
	w := NewWorld(t)
	// B's loads during a round are delayed until after the round's last write.
	over := map[string]chan struct{}{}
	late := func(ctx context.Context, keys []string) (map[string]string, error) {
		rows, err := w.Load(ctx, keys)
		select {
		case <-over[keys[0]]:
		case <-ctx.Done():
		}
		return rows, err
	}
	a, b := w.Instance(t), w.Instance(t, LocalTTL(20*time.Millisecond), func(s *Setup) { s.Loader = late })
	key := func(n int) string { return fmt.Sprintf("k%d", n) }
	last := func(n int) string { return fmt.Sprintf("%s of round %d", V3, n) }

	for n := range rounds {
		w.Put(key(n), V0)
		over[key(n)] = make(chan struct{})
	}

	var readers sync.WaitGroup
	next := make([]chan int, 4)
	for r := range next {
		next[r] = make(chan int, 1)
		readers.Go(func() {
			for n := range next[r] {
				for range 3 {
					if _, err := b.Get(context.Background(), key(n)); err != nil {
						t.Errorf("B: %v", err)
					}
				}
			}
		})
	}
	for n := range rounds {
		for _, to := range next {
			to <- n
		}
		MustDo(t, a.Set(t.Context(), key(n), V1))
		MustDo(t, a.Invalidate(t.Context(), key(n)))
		MustDo(t, a.Set(t.Context(), key(n), last(n)))
		close(over[key(n)])
		a.MustGet(t, key(n), last(n))
	}
	for _, to := range next {
		close(to)
	}
	readers.Wait()
	AwaitIdle(t, a.Client)
	AwaitIdle(t, b.Client)
	Eventually(t, "B equals Redis", func() bool {
		for n := range rounds {
			if v, err := b.Get(t.Context(), key(n)); v != last(n) || err != nil {
				return false
			}
		}
		return true
	})
	for n := range rounds {
		w.Holds(t, a, key(n), last(n))
		a.MustGet(t, key(n), last(n))
	}
}

// A Get that follows a write in the same process must not return the old value.
func TestInvalidate_WriterReadsItsOwnWrite_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	rounds := 4000
	if testing.Short() {
		rounds = 500
	}
	w := NewWorld(t)
	a := w.Instance(t)
	ask, answers := make(chan struct{}), make(chan Answer[string])
	go func() {
		for range ask {
			v, err := a.Get(context.Background(), "k")
			answers <- Answer[string]{Value: v, Err: err}
		}
	}()
	defer close(ask)
	for n := range rounds {
		want := fmt.Sprintf("row %d", n)
		w.Put("k", want)
		var err error
		if n%4 < 2 {
			err = a.Invalidate(t.Context(), "k")
		} else {
			err = a.Set(t.Context(), "k", want)
		}
		MustDo(t, err)
		if n%2 == 0 {
			ask <- struct{}{}
			Receive(t, "the other goroutine", answers).Must(t, want)
		}
		a.MustGet(t, "k", want)
		if n%2 == 1 {
			ask <- struct{}{}
			Receive(t, "the other goroutine", answers).Must(t, want)
		}
		if t.Failed() {
			t.Fatalf("in round %d", n)
		}
	}
}
