package cache_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"

	"github.com/go-nearside/nearside/cache"
)

// flakySource has a row for every key, and fails, hangs or slows down on demand.
type flakySource struct {
	row   atomic.Pointer[string]
	fail  atomic.Pointer[error]
	takes atomic.Int64 // nanoseconds per load
	loads atomic.Int64
}

func newFlakySource(row string) *flakySource {
	m := new(flakySource)
	m.row.Store(&row)
	return m
}

func (m *flakySource) fails(err error) { m.fail.Store(&err) }
func (m *flakySource) works()          { m.fail.Store(nil) }
func (m *flakySource) put(row string)  { m.row.Store(&row) }

func (m *flakySource) load(ctx context.Context, keys []int) (map[int]string, error) {
	m.loads.Add(1)
	row := *m.row.Load()
	select {
	case <-time.After(time.Duration(m.takes.Load())):
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if err := m.fail.Load(); err != nil {
		return nil, *err
	}
	rows := map[int]string{}
	for _, key := range keys {
		rows[key] = row
	}
	return rows, nil
}

var errFlaky = errors.New("the database is down")

// exact is a policy without jitter and with a StaleTTL of 10 s.
var exact = cache.Policy{TTL: time.Minute, Jitter: cache.Off, StaleTTL: 10 * time.Second, RetryAfter: 2 * time.Second, LoadTimeout: 5 * time.Second}

// checkGet checks a result, and the total number of loads.
func checkGet(t *testing.T, c *cache.Cache[int, string], m *flakySource, key int, want string, stale bool, why cache.Why, loads int64) {
	t.Helper()
	r, err := c.GetResult(t.Context(), key)
	if err != nil || r.Value != want || r.Stale != stale || r.Why != why || m.loads.Load() != loads {
		t.Errorf("%+v, %v after %d loads; want %q, stale %v (%s), after %d", r, err, m.loads.Load(), want, stale, why, loads)
	}
}

// A stale value must not be served indefinitely while the source fails. It expires after StaleTTL however
// often it is served, and the loader is retried at most once per RetryAfter.
func TestStale_ValueExpiresAtStaleTTL(t *testing.T) {
	for name, localTTL := range map[string]time.Duration{"default": 0, "a short local TTL": time.Second, "no local tier": cache.Off} {
		t.Run(name, func(t *testing.T) {
			inFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
				policy := exact
				policy.LocalTTL = localTTL
				m := newFlakySource("one")
				client := dial()
				c := mustNew(t, client, "row", m.load, policy)
				began := time.Now()
				checkGet(t, c, m, 1, "one", false, cache.WhyMiss, 1)
				client.Idle(t)
				m.fails(errFlaky)
				for time.Since(began) < 59*time.Second {
					if r, err := c.GetResult(t.Context(), 1); err != nil || r.Stale || r.Value != "one" {
						t.Fatalf("after %v: %+v, %v", time.Since(began), r, err)
					}
					time.Sleep(500 * time.Millisecond)
				}
				time.Sleep(time.Until(began.Add(60*time.Second + 100*time.Millisecond)))
				before, loads := time.Now(), m.loads.Load()
				for time.Since(began) < 69*time.Second+900*time.Millisecond {
					r, err := c.GetResult(t.Context(), 1)
					if err != nil || !r.Stale || r.Value != "one" || r.Why != cache.WhyFailed {
						t.Fatalf("after %v: %+v, %v", time.Since(began), r, err)
					}
					if want := time.Since(began); r.Age < want-50*time.Millisecond || r.Age > want+50*time.Millisecond {
						t.Errorf("its age is %v after %v", r.Age, want)
					}
					time.Sleep(100 * time.Millisecond)
				}
				tries := m.loads.Load() - loads
				pause := policy.RetryAfter
				if localTTL > 0 {
					pause = min(pause, localTTL)
				}
				if most := int64(time.Since(before)/pause) + 1; localTTL != cache.Off && (tries > most+1 || tries < most/2) {
					t.Errorf("%d attempts in %v, with a pause of %v", tries, time.Since(before), pause)
				}
				time.Sleep(time.Until(began.Add(70*time.Second + 200*time.Millisecond)))
				for range 20 {
					if v, err := c.Get(t.Context(), 1); !errors.Is(err, errFlaky) || v != "" {
						t.Fatalf("after StaleTTL: %q, %v", v, err)
					}
					time.Sleep(100 * time.Millisecond)
				}
				m.works()
				m.put("two")
				if v, err := c.Get(t.Context(), 1); v != "two" || err != nil {
					t.Errorf("when the source works again: %q, %v", v, err)
				}
			})
		})
	}
}

// staleNow returns a cache whose key 1 holds an expired "one" in both tiers. The source has "two", but fails.
func staleNow(t *testing.T, dial func() *cache.Client, change func(*cache.Policy)) (*cache.Client, *cache.Cache[int, string], *flakySource) {
	t.Helper()
	policy := exact
	if change != nil {
		change(&policy)
	}
	m := newFlakySource("one")
	client := dial()
	c := mustNew(t, client, "row", m.load, policy)
	checkGet(t, c, m, 1, "one", false, cache.WhyMiss, 1)
	client.Idle(t)
	m.put("two")
	m.fails(errFlaky)
	time.Sleep(policy.TTL + time.Second)
	return client, c, m
}

func TestStale_InvalidatedValueIsNotServed(t *testing.T) {
	for name, invalidate := range map[string]func(t *testing.T, c, other *cache.Cache[int, string]){
		"here": func(t *testing.T, c, _ *cache.Cache[int, string]) { mustDo(t, c.Invalidate(t.Context(), 1)) },
		"by a failed Update": func(t *testing.T, c, _ *cache.Cache[int, string]) {
			_, err := c.Update(t.Context(), 1, func(context.Context) (string, error) { return "", errFlaky })
			if !errors.Is(err, errFlaky) {
				t.Error(err)
			}
		},
		"by another client": func(t *testing.T, _, other *cache.Cache[int, string]) { mustDo(t, other.Invalidate(t.Context(), 1)) },
	} {
		for _, already := range []bool{false, true} { // whether it has been served stale before
			t.Run(name, func(t *testing.T) {
				inFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
					client, c, m := staleNow(t, dial, func(p *cache.Policy) {
						if name == "by another client" { // there is no bus
							p.LocalTTL = cache.Off
						}
					})
					other := mustNew(t, dial(), "row", m.load, exact)
					if already {
						checkGet(t, c, m, 1, "one", true, cache.WhyFailed, 2)
					}
					invalidate(t, c, other)
					for range 3 {
						if v, err := c.Get(t.Context(), 1); !errors.Is(err, errFlaky) || v != "" {
							t.Errorf("after an invalidation: %q, %v", v, err)
						}
						client.Idle(t)
					}
					m.works()
					if v, err := c.Get(t.Context(), 1); v != "two" || err != nil {
						t.Errorf("%q, %v", v, err)
					}
				})
			})
		}
	}
}

// The stale value was read before the invalidation.
func TestStale_ValueInvalidatedDuringTheLoadIsNotServed(t *testing.T) {
	inFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
		_, c, m := staleNow(t, dial, nil)
		m.takes.Store(int64(time.Second))
		done := make(chan error, 1)
		go func() {
			_, err := c.Get(t.Context(), 1)
			done <- err
		}()
		synctest.Wait()
		mustDo(t, c.Invalidate(t.Context(), 1))
		if err := <-done; !errors.Is(err, errFlaky) {
			t.Errorf("a load that was superseded: %v", err)
		}
	})
}

func TestStale_DependsOnTheKindOfFailure(t *testing.T) {
	t.Run("not found is an answer", func(t *testing.T) {
		inFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
			_, c, m := staleNow(t, dial, nil)
			m.fails(cache.ErrNotFound)
			if _, err := c.Get(t.Context(), 1); err != cache.ErrNotFound {
				t.Errorf("%v", err)
			}
			m.fails(errFlaky)
			time.Sleep(time.Minute) // past NegativeTTL, no value is left to serve stale
			if _, err := c.Get(t.Context(), 1); !errors.Is(err, errFlaky) {
				t.Errorf("%v", err)
			}
		})
	})
	t.Run("a hard timeout", func(t *testing.T) {
		inFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
			_, c, m := staleNow(t, dial, nil)
			m.takes.Store(int64(time.Hour))
			began := time.Now()
			checkGet(t, c, m, 1, "one", true, cache.WhyTimeout, 2)
			if took := time.Since(began); took != exact.LoadTimeout {
				t.Errorf("after %v", took)
			}
			checkGet(t, c, m, 1, "one", true, cache.WhyTimeout, 2)
		})
	})
	t.Run("a batch", func(t *testing.T) {
		inFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
			_, c, _ := staleNow(t, dial, nil)
			values, err := c.GetMany(t.Context(), []int{1, 2})
			var failed *cache.KeyErrors[int]
			if values[1] != "one" || !errors.As(err, &failed) || len(failed.ByKey) != 1 || !errors.Is(failed.ByKey[2], errFlaky) {
				t.Errorf("%v, %v; want the stale value, and the error of the key for which there is none", values, err)
			}
		})
	})
	t.Run("another process serves the stale value from Redis", func(t *testing.T) {
		inFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
			_, _, m := staleNow(t, dial, nil)
			fresh := dial()
			fresh.Idle(t) // it learns the server's clock
			c := mustNew(t, fresh, "row", m.load, exact)
			checkGet(t, c, m, 1, "one", true, cache.WhyFailed, 2)
			checkGet(t, c, m, 1, "one", true, cache.WhyFailed, 2)
			time.Sleep(10 * time.Second)
			if _, err := c.Get(t.Context(), 1); !errors.Is(err, errFlaky) {
				t.Errorf("after StaleTTL: %v", err)
			}
		})
	})
	t.Run("overloaded", func(t *testing.T) {
		inFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, _ func() *cache.Client) {
			client := open(t, dialFake(t, server), cache.Config{MaxLoads: 1})
			_, c, m := staleNow(t, func() *cache.Client { return client }, nil)
			m.works()
			m.takes.Store(int64(2 * time.Second))
			for key := range 5 { // one runs, four wait
				go func() { _, _ = c.Get(t.Context(), 100+key) }()
			}
			synctest.Wait()
			checkGet(t, c, m, 1, "one", true, cache.WhyOverloaded, 2)
			time.Sleep(time.Minute)
		})
	})
}

// slowElsewhere returns a second process while the first spends a second reloading key 1. Both hold an
// expired "one".
func slowElsewhere(t *testing.T, dial func() *cache.Client) (*cache.Client, *cache.Cache[int, string], *flakySource) {
	t.Helper()
	soft := func(p *cache.Policy) { p.SoftTimeout = 100 * time.Millisecond }
	_, c, m := staleNow(t, dial, soft)
	m.works()
	m.takes.Store(int64(time.Second))
	second := dial()
	second.Idle(t)
	policy := exact
	soft(&policy)
	other := mustNew(t, second, "row", m.load, policy)
	go func() { _, _ = c.Get(t.Context(), 1) }()
	synctest.Wait()
	return second, other, m
}

// A stale value that a process first reads late in its window must not get a new window in the local tier.
func TestStale_ValueFromRedisEndsWithStaleTTL(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		stale := func(s *setup) {
			s.policy = cache.Policy{TTL: time.Second, Jitter: cache.Off, StaleTTL: 10 * time.Second}
		}
		w.put("k", v1)
		w.instance(t, withHeartbeat(slowHeartbeat), stale).mustGet(t, "k", v1)
		late, failure := w.instance(t, withHeartbeat(slowHeartbeat), stale), errors.New("the database is down")
		w.fail(failure)
		time.Sleep(10500 * time.Millisecond)
		late.mustGet(t, "k", v1)
		time.Sleep(501 * time.Millisecond)
		if v, err := late.Get(t.Context(), "k"); !errors.Is(err, failure) {
			t.Errorf("got %q, %v after StaleTTL; want the loader's error", v, err)
		}
	})
}
