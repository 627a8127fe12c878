package cache_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"
)

// inFakeModes runs a test in fake time, with Redis and with OpenLocal.
func inFakeModes(t *testing.T, test func(t *testing.T, w *world, open opener)) {
	for name, local := range map[string]bool{"Redis": false, "OpenLocal": true} {
		t.Run(name, func(t *testing.T) {
			inFakeWorld(t, func(t *testing.T, w *world) {
				test(t, w, func(options ...func(*setup)) *instance {
					return w.liveInstance(t, append(options, func(s *setup) { s.local = local })...)
				})
			})
		})
	}
}

// With TTLFor and the default jitter, half of 100 tokens that were revoked for 20 s were accepted after 19 s.
func TestDeadline_IsExact(t *testing.T) {
	const life, margin = 20 * time.Second, 25 * time.Millisecond
	ctx := context.Background()
	for name, store := range map[string]func(i *instance, key string, at time.Time) error{
		"SetUntil":  func(i *instance, key string, at time.Time) error { return i.SetUntil(ctx, key, v1, at) },
		"ExpiresAt": func(i *instance, key string, at time.Time) error { return i.Set(ctx, key, at.Format(time.RFC3339Nano)) },
		"AddUntil":  func(i *instance, key string, at time.Time) error { _, err := i.AddUntil(ctx, key, v1, at); return err },
		"ReplaceUntil": func(i *instance, key string, at time.Time) error {
			first := i.SetUntil(ctx, key, v0, time.Now().Add(time.Second))
			_, err := i.ReplaceUntil(ctx, key, v1, at)
			return errors.Join(first, err)
		},
		"Replace keeps it": func(i *instance, key string, at time.Time) error {
			first := i.SetUntil(ctx, key, v0, at)
			_, err := i.Replace(ctx, key, v1)
			return errors.Join(first, err)
		},
		"FetchUntil": func(i *instance, key string, at time.Time) error {
			_, err := i.FetchUntil(ctx, key, func(context.Context) (string, time.Time, error) { return v1, at, nil })
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			inFakeModes(t, func(t *testing.T, _ *world, open opener) {
				i := open(withoutLoader, func(s *setup) {
					s.policy.StaleTTL = time.Hour
					s.hooks.ExpiresAt = func(_, v string) time.Time { at, _ := time.Parse(time.RFC3339Nano, v); return at }
				})
				var keys []string
				deadline := time.Now().Add(life)
				for n := range 20 {
					keys = append(keys, fmt.Sprint(n))
					mustDo(t, store(i, keys[n], deadline))
				}
				time.Sleep(time.Until(deadline) - margin)
				if found, err := i.GetMany(ctx, keys); len(found) != len(keys) || err != nil {
					t.Errorf("%d values are left before the deadline, %v", len(found), err)
				}
				time.Sleep(2 * margin)
				failure := errors.New("the source is down")
				if found, err := i.FetchMany(ctx, keys, func(context.Context, []string) (map[string]string, error) { return nil, failure }); len(found) != 0 || !errors.Is(err, failure) {
					t.Errorf("%d values are served after the deadline, %v", len(found), err)
				}
			})
		})
	}
}

func TestDeadline_OutOfRange(t *testing.T) {
	inFakeModes(t, func(t *testing.T, _ *world, open opener) {
		i, ctx, past := open(withoutLoader, func(s *setup) { s.policy.TTL = time.Minute }), t.Context(), time.Now().Add(-time.Second)
		mustDo(t, i.SetUntil(ctx, "k", v1, time.Now().Add(time.Minute)))
		for _, deadline := range []time.Time{{}, time.Now().Add(time.Minute + time.Second), time.Unix(1<<40, 0)} {
			mustRefuse(t, i.SetUntil(ctx, "k", v2, deadline))
			_, err := i.ReplaceUntil(ctx, "k", v2, deadline)
			mustRefuse(t, err)
		}
		i.mustGet(t, "k", v1)
		outcome(t, true)(i.ReplaceUntil(ctx, "k", v2, past))
		i.mustMiss(t, "k")
		outcome(t, false)(i.AddUntil(ctx, "k", v2, past))
		mustDo(t, errors.Join(i.Set(ctx, "k", v1), i.SetUntil(ctx, "k", v2, past)))
		i.mustMiss(t, "k")

		for life, cached := range map[time.Duration]bool{-time.Second: false, 100 * time.Hour: true} {
			v, err := i.FetchUntil(ctx, "k", func(context.Context) (string, time.Time, error) { return v3, time.Now().Add(life), nil })
			i.client.Idle(t)
			if _, miss := i.Get(ctx, "k"); v != v3 || err != nil || (miss == nil) != cached {
				t.Errorf("a life of %v: %q, %v, and then %v", life, v, err, miss)
			}
			time.Sleep(time.Minute + time.Second)
			i.mustMiss(t, "k")
		}
	})
}

func TestFetchMany_LoadsOnlyTheMissingKeys(t *testing.T) {
	inFakeModes(t, func(t *testing.T, _ *world, open opener) {
		i, ctx := open(withoutLoader), t.Context()
		mustDo(t, i.Set(ctx, "a", v1))
		var asked [][]string
		for range 2 {
			found, err := i.FetchMany(ctx, []string{"a", "b", "unknown"}, func(_ context.Context, keys []string) (map[string]string, error) {
				asked = append(asked, keys)
				return map[string]string{"b": v2}, nil
			})
			if len(found) != 2 || found["a"] != v1 || found["b"] != v2 || err != nil || fmt.Sprint(asked) != "[[b unknown]]" {
				t.Errorf("FetchMany = %v, %v, after loading %v", found, err, asked)
			}
		}
		_, err := i.FetchMany(ctx, []string{"a"}, nil)
		mustRefuse(t, err)
	})
}
