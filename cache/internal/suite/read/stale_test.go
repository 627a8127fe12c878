package read

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

var errFlaky = errors.New("the database is down")

// exact is a policy without jitter and with a StaleTTL of 10 s.
var exact = cache.Policy{TTL: time.Minute, Jitter: cache.Off, StaleTTL: 10 * time.Second, RetryAfter: 2 * time.Second, LoadTimeout: 5 * time.Second}

// A stale value must not be served indefinitely while the source fails. It expires after StaleTTL however
// often it is served, and the loader is retried at most once per RetryAfter.
func TestStale_ValueExpiresAtStaleTTL(t *testing.T) {
	for name, localTTL := range map[string]time.Duration{"default": 0, "a short local TTL": time.Second, "no local tier": cache.Off} {
		t.Run(name, func(t *testing.T) {
			InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
				policy := exact
				policy.LocalTTL = localTTL
				m := NewFlakySource("one")
				client := dial()
				c := MustNew(t, client, "row", m.Load, policy)
				began := time.Now()
				CheckGet(t, c, m, 1, "one", false, cache.WhyMiss, 1)
				AwaitIdle(t, client)
				m.Fails(errFlaky)
				for time.Since(began) < 59*time.Second {
					if r, err := c.GetResult(t.Context(), 1); err != nil || r.Stale || r.Value != "one" {
						t.Fatalf("after %v: %+v, %v", time.Since(began), r, err)
					}
					time.Sleep(500 * time.Millisecond)
				}
				time.Sleep(time.Until(began.Add(60*time.Second + 100*time.Millisecond)))
				before, loads := time.Now(), m.Loads.Load()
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
				tries := m.Loads.Load() - loads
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
				m.Works()
				m.Put("two")
				if v, err := c.Get(t.Context(), 1); v != "two" || err != nil {
					t.Errorf("when the source works again: %q, %v", v, err)
				}
			})
		})
	}
}

// staleNow returns a cache whose key 1 holds an expired "one" in both tiers. The source has "two", but fails.
func staleNow(t *testing.T, dial func() *cache.Client, change func(*cache.Policy)) (*cache.Client, *cache.Cache[int, string], *FlakySource) {
	t.Helper()
	policy := exact
	if change != nil {
		change(&policy)
	}
	m := NewFlakySource("one")
	client := dial()
	c := MustNew(t, client, "row", m.Load, policy)
	CheckGet(t, c, m, 1, "one", false, cache.WhyMiss, 1)
	AwaitIdle(t, client)
	m.Put("two")
	m.Fails(errFlaky)
	time.Sleep(policy.TTL + time.Second)
	return client, c, m
}

func TestStale_InvalidatedValueIsNotServed(t *testing.T) {
	for name, invalidate := range map[string]func(t *testing.T, c, other *cache.Cache[int, string]){
		"here": func(t *testing.T, c, _ *cache.Cache[int, string]) { MustDo(t, c.Invalidate(t.Context(), 1)) },
		"by a failed Update": func(t *testing.T, c, _ *cache.Cache[int, string]) {
			_, err := c.Update(t.Context(), 1, func(context.Context) (string, error) { return "", errFlaky })
			if !errors.Is(err, errFlaky) {
				t.Error(err)
			}
		},
		"by another client": func(t *testing.T, _, other *cache.Cache[int, string]) { MustDo(t, other.Invalidate(t.Context(), 1)) },
	} {
		for _, already := range []bool{false, true} { // whether it has been served stale before
			t.Run(name, func(t *testing.T) {
				InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
					client, c, m := staleNow(t, dial, func(p *cache.Policy) {
						if name == "by another client" { // there is no bus
							p.LocalTTL = cache.Off
						}
					})
					other := MustNew(t, dial(), "row", m.Load, exact)
					if already {
						CheckGet(t, c, m, 1, "one", true, cache.WhyFailed, 2)
					}
					invalidate(t, c, other)
					for range 3 {
						if v, err := c.Get(t.Context(), 1); !errors.Is(err, errFlaky) || v != "" {
							t.Errorf("after an invalidation: %q, %v", v, err)
						}
						AwaitIdle(t, client)
					}
					m.Works()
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
	InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
		_, c, m := staleNow(t, dial, nil)
		m.Takes.Store(int64(time.Second))
		done := make(chan error, 1)
		go func() {
			_, err := c.Get(t.Context(), 1)
			done <- err
		}()
		synctest.Wait()
		MustDo(t, c.Invalidate(t.Context(), 1))
		if err := <-done; !errors.Is(err, errFlaky) {
			t.Errorf("a load that was superseded: %v", err)
		}
	})
}

func TestStale_DependsOnTheKindOfFailure(t *testing.T) {
	t.Run("not found is an answer", func(t *testing.T) {
		InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
			_, c, m := staleNow(t, dial, nil)
			m.Fails(cache.ErrNotFound)
			if _, err := c.Get(t.Context(), 1); err != cache.ErrNotFound {
				t.Errorf("%v", err)
			}
			m.Fails(errFlaky)
			time.Sleep(time.Minute) // past NegativeTTL, no value is left to serve stale
			if _, err := c.Get(t.Context(), 1); !errors.Is(err, errFlaky) {
				t.Errorf("%v", err)
			}
		})
	})
	t.Run("a hard timeout", func(t *testing.T) {
		InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
			_, c, m := staleNow(t, dial, nil)
			m.Takes.Store(int64(time.Hour))
			began := time.Now()
			CheckGet(t, c, m, 1, "one", true, cache.WhyTimeout, 2)
			if took := time.Since(began); took != exact.LoadTimeout {
				t.Errorf("after %v", took)
			}
			CheckGet(t, c, m, 1, "one", true, cache.WhyTimeout, 2)
		})
	})
	t.Run("a batch", func(t *testing.T) {
		InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
			_, c, _ := staleNow(t, dial, nil)
			values, err := c.GetMany(t.Context(), []int{1, 2})
			var failed *cache.KeyErrors[int]
			if values[1] != "one" || !errors.As(err, &failed) || len(failed.ByKey) != 1 || !errors.Is(failed.ByKey[2], errFlaky) {
				t.Errorf("%v, %v; want the stale value, and the error of the key for which there is none", values, err)
			}
		})
	})
	t.Run("another process serves the stale value from Redis", func(t *testing.T) {
		InFakeTime(t, func(t *testing.T, _ *miniredis.Miniredis, dial func() *cache.Client) {
			_, _, m := staleNow(t, dial, nil)
			fresh := dial()
			AwaitIdle(t, fresh) // it learns the server's clock
			c := MustNew(t, fresh, "row", m.Load, exact)
			CheckGet(t, c, m, 1, "one", true, cache.WhyFailed, 2)
			CheckGet(t, c, m, 1, "one", true, cache.WhyFailed, 2)
			time.Sleep(10 * time.Second)
			if _, err := c.Get(t.Context(), 1); !errors.Is(err, errFlaky) {
				t.Errorf("after StaleTTL: %v", err)
			}
		})
	})
	t.Run("overloaded", func(t *testing.T) {
		InFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, _ func() *cache.Client) {
			client := Open(t, DialFake(t, server), cache.Config{MaxLoads: 1})
			_, c, m := staleNow(t, func() *cache.Client { return client }, nil)
			m.Works()
			m.Takes.Store(int64(2 * time.Second))
			for key := range 5 { // one runs, four wait
				go func() { _, _ = c.Get(t.Context(), 100+key) }()
			}
			synctest.Wait()
			CheckGet(t, c, m, 1, "one", true, cache.WhyOverloaded, 2)
			time.Sleep(time.Minute)
		})
	})
}

// slowElsewhere returns a second process while the first spends a second reloading key 1. Both hold an
// expired "one".
func slowElsewhere(t *testing.T, dial func() *cache.Client) (*cache.Client, *cache.Cache[int, string], *FlakySource) {
	t.Helper()
	soft := func(p *cache.Policy) { p.SoftTimeout = 100 * time.Millisecond }
	_, c, m := staleNow(t, dial, soft)
	m.Works()
	m.Takes.Store(int64(time.Second))
	second := dial()
	AwaitIdle(t, second)
	policy := exact
	soft(&policy)
	other := MustNew(t, second, "row", m.Load, policy)
	go func() { _, _ = c.Get(t.Context(), 1) }()
	synctest.Wait()
	return second, other, m
}

// A stale value that a process first reads late in its window must not get a new window in the local tier.
func TestStale_ValueFromRedisEndsWithStaleTTL(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		stale := func(s *Setup) {
			s.Policy = cache.Policy{TTL: time.Second, Jitter: cache.Off, StaleTTL: 10 * time.Second}
		}
		w.Put("k", V1)
		w.Instance(t, WithHeartbeat(SlowHeartbeat), stale).MustGet(t, "k", V1)
		late, failure := w.Instance(t, WithHeartbeat(SlowHeartbeat), stale), errors.New("the database is down")
		w.Fail(failure)
		time.Sleep(10500 * time.Millisecond)
		late.MustGet(t, "k", V1)
		time.Sleep(501 * time.Millisecond)
		if v, err := late.Get(t.Context(), "k"); !errors.Is(err, failure) {
			t.Errorf("got %q, %v after StaleTTL; want the loader's error", v, err)
		}
	})
}
