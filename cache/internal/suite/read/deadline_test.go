package read

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// With TTLFor and the default jitter, half of 100 tokens that were revoked for 20 s were accepted after 19 s.
func TestDeadline_IsExact(t *testing.T) {
	const life, margin = 20 * time.Second, 25 * time.Millisecond
	ctx := context.Background()
	for name, store := range map[string]func(i *Instance, key string, at time.Time) error{
		"SetUntil":  func(i *Instance, key string, at time.Time) error { return i.SetUntil(ctx, key, V1, at) },
		"ExpiresAt": func(i *Instance, key string, at time.Time) error { return i.Set(ctx, key, at.Format(time.RFC3339Nano)) },
		"AddUntil":  func(i *Instance, key string, at time.Time) error { _, err := i.AddUntil(ctx, key, V1, at); return err },
		"ReplaceUntil": func(i *Instance, key string, at time.Time) error {
			first := i.SetUntil(ctx, key, V0, time.Now().Add(time.Second))
			_, err := i.ReplaceUntil(ctx, key, V1, at)
			return errors.Join(first, err)
		},
		"Replace keeps it": func(i *Instance, key string, at time.Time) error {
			first := i.SetUntil(ctx, key, V0, at)
			_, err := i.Replace(ctx, key, V1)
			return errors.Join(first, err)
		},
		"FetchUntil": func(i *Instance, key string, at time.Time) error {
			_, err := i.FetchUntil(ctx, key, func(context.Context) (string, time.Time, error) { return V1, at, nil })
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			InFakeModes(t, func(t *testing.T, _ *World, open Opener) {
				i := open(WithoutLoader, func(s *Setup) {
					s.Policy.StaleTTL = time.Hour
					s.Hooks.ExpiresAt = func(_, v string) time.Time { at, _ := time.Parse(time.RFC3339Nano, v); return at }
				})
				var keys []string
				deadline := time.Now().Add(life)
				for n := range 20 {
					keys = append(keys, fmt.Sprint(n))
					MustDo(t, store(i, keys[n], deadline))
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
	InFakeModes(t, func(t *testing.T, _ *World, open Opener) {
		i, ctx, past := open(WithoutLoader, func(s *Setup) { s.Policy.TTL = time.Minute }), t.Context(), time.Now().Add(-time.Second)
		MustDo(t, i.SetUntil(ctx, "k", V1, time.Now().Add(time.Minute)))
		for _, deadline := range []time.Time{{}, time.Now().Add(time.Minute + time.Second), time.Unix(1<<40, 0)} {
			MustRefuse(t, i.SetUntil(ctx, "k", V2, deadline))
			_, err := i.ReplaceUntil(ctx, "k", V2, deadline)
			MustRefuse(t, err)
		}
		i.MustGet(t, "k", V1)
		Outcome(t, true)(i.ReplaceUntil(ctx, "k", V2, past))
		i.MustMiss(t, "k")
		Outcome(t, false)(i.AddUntil(ctx, "k", V2, past))
		MustDo(t, errors.Join(i.Set(ctx, "k", V1), i.SetUntil(ctx, "k", V2, past)))
		i.MustMiss(t, "k")

		for life, cached := range map[time.Duration]bool{-time.Second: false, 100 * time.Hour: true} {
			v, err := i.FetchUntil(ctx, "k", func(context.Context) (string, time.Time, error) { return V3, time.Now().Add(life), nil })
			AwaitIdle(t, i.Client)
			if _, miss := i.Get(ctx, "k"); v != V3 || err != nil || (miss == nil) != cached {
				t.Errorf("a life of %v: %q, %v, and then %v", life, v, err, miss)
			}
			time.Sleep(time.Minute + time.Second)
			i.MustMiss(t, "k")
		}
	})
}

// These are the rows for Hooks.ExpiresAt in docs/data.md.
func TestExpiresAt_BeyondTheTTLIsCappedOrRefused(t *testing.T) {
	InFakeModes(t, func(t *testing.T, _ *World, open Opener) {
		client, ctx := open().Client, t.Context()
		policy := cache.Policy{TTL: time.Minute}
		hooks := cache.Hooks[string, string]{ExpiresAt: func(string, string) time.Time { return time.Now().Add(time.Hour) }}
		value := func(context.Context) (string, error) { return V1, nil }
		load := cache.Single(func(context.Context, string) (string, error) { return V1, nil })
		rows := Must(cache.New(client, "rows", load, policy, hooks))
		plain := Must(cache.New(client, "plain", nil, policy, hooks))

		MustRefuse(t, plain.Set(ctx, "refused", V1))
		_, err := plain.Add(ctx, "refused", V1)
		MustRefuse(t, err)
		Must(plain.Update(ctx, "updated", value))
		Must(plain.Fetch(ctx, "loaded", value))
		MustDo(t, rows.Set(ctx, "set", V1))
		Outcome(t, true)(rows.Add(ctx, "added", V1))
		AwaitIdle(t, client)

		capped := map[string]*cache.Cache[string, string]{"updated": plain, "loaded": plain, "set": rows, "added": rows}
		for _, want := range []error{nil, cache.ErrNotCached} {
			for key, c := range capped {
				if _, err := c.GetCached(ctx, key); !errors.Is(err, want) {
					t.Errorf("%s: got %v, want %v", key, err, want)
				}
			}
			time.Sleep(policy.TTL + time.Second)
		}
	})
}

func TestFetchMany_LoadsOnlyTheMissingKeys(t *testing.T) {
	InFakeModes(t, func(t *testing.T, _ *World, open Opener) {
		i, ctx := open(WithoutLoader), t.Context()
		MustDo(t, i.Set(ctx, "a", V1))
		var asked [][]string
		for range 2 {
			found, err := i.FetchMany(ctx, []string{"a", "b", "unknown"}, func(_ context.Context, keys []string) (map[string]string, error) {
				asked = append(asked, keys)
				return map[string]string{"b": V2}, nil
			})
			if len(found) != 2 || found["a"] != V1 || found["b"] != V2 || err != nil || fmt.Sprint(asked) != "[[b unknown]]" {
				t.Errorf("FetchMany = %v, %v, after loading %v", found, err, asked)
			}
		}
		_, err := i.FetchMany(ctx, []string{"a"}, nil)
		MustRefuse(t, err)
	})
}
