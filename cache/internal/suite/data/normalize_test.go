package data

import (
	"context"
	"errors"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

func lowerKeys(s *Setup) { s.Hooks.Normalize = strings.ToLower }

func hashedKeys(s *Setup) { s.Policy.HashKeys = true }

// TestNormalize_EveryWriteReachesEverySpelling checks that a row read as "Key" is replaced by a write of "KEY".
func TestNormalize_EveryWriteReachesEverySpelling(t *testing.T) {
	writes := map[string]func(context.Context, *Instance) error{
		"Invalidate":     func(ctx context.Context, i *Instance) error { return i.Invalidate(ctx, "KEY", "kEy") },
		"InvalidateText": func(ctx context.Context, i *Instance) error { return i.InvalidateText(ctx, "KEY") },
		"Set":            func(ctx context.Context, i *Instance) error { return i.Set(ctx, "KEY", V1) },
		"SetUntil": func(ctx context.Context, i *Instance) error {
			return i.SetUntil(ctx, "KEY", V1, time.Now().Add(time.Minute))
		},
		"SetMany": func(ctx context.Context, i *Instance) error { return i.SetMany(ctx, map[string]string{"KEY": V1}) },
		"Update": func(ctx context.Context, i *Instance) error {
			_, err := i.Update(ctx, "KEY", func(context.Context) (string, error) { return V1, nil })
			return err
		},
		"InTx": func(ctx context.Context, i *Instance) error {
			ctx, finish := cache.InTx(ctx)
			return errors.Join(i.Invalidate(ctx, "KEY"), finish())
		},
	}
	for name, write := range writes {
		for keys, hashed := range map[string]func(*Setup){"plain": lowerKeys, "hashed": hashedKeys} {
			t.Run(name+"/"+keys, func(t *testing.T) {
				InFakeModes(t, func(t *testing.T, w *World, open Opener) {
					a := open(lowerKeys, hashed)
					w.Put("key", V0)
					a.MustGet(t, "Key", V0)
					AwaitIdle(t, a.Client)
					w.Put("key", V1)
					MustDo(t, write(t.Context(), a))
					a.MustGet(t, "Key", V1)
				})
			})
		}
	}
}

func TestNormalize_EveryReadSharesOneEntry(t *testing.T) {
	InFakeModes(t, func(t *testing.T, w *World, open Opener) {
		a, ctx := open(lowerKeys), t.Context()
		w.Put("key", V0)
		a.MustGet(t, "key", V0)
		AwaitIdle(t, a.Client)
		unused := func(context.Context) (string, error) { return "", ErrDatabase }
		for name, got := range map[string]string{
			"Get":        Must(a.Get(ctx, "KEY")),
			"consistent": Must(a.Get(cache.Consistent(ctx), "KEY")),
			"GetResult":  Must(a.GetResult(ctx, "KEY")).Value,
			"GetCached":  Must(a.GetCached(ctx, "KEY")),
			"Fetch":      Must(a.Fetch(ctx, "KEY", unused)),
			"GetMany":    Must(a.GetMany(ctx, []string{"KEY"}))["KEY"],
			"FetchMany":  Must(a.FetchMany(ctx, []string{"KEY"}, w.Load))["KEY"],
			"Look":       a.Look(ctx, "KEY").Local.Value.(string),
		} {
			if got != V0 {
				t.Errorf("%s returned %q", name, got)
			}
		}
		if w.Loads() != 1 {
			t.Errorf("%d loads, want 1", w.Loads())
		}
	})
}

func TestNormalize_ConditionalWrites(t *testing.T) {
	InFakeModes(t, func(t *testing.T, _ *World, open Opener) {
		a, ctx := open(Authoritative, lowerKeys), t.Context()
		Outcome(t, true)(a.Add(ctx, "Code", V0))
		Outcome(t, false)(a.AddUntil(ctx, "CODE", V1, time.Now().Add(time.Minute)))
		MustDo(t, a.AddMany(ctx, map[string]string{"cODE": V1}))
		a.MustGet(t, "code", V0)
		Outcome(t, true)(a.Replace(ctx, "coDE", V1))
		if got := Must(a.Take(ctx, "COde")); got != V1 {
			t.Errorf("took %q", got)
		}
		Outcome(t, false)(a.ReplaceUntil(ctx, "Code", V1, time.Now().Add(time.Minute)))
	})
}

// TestNormalize_BatchesUseTheCallersKeys checks results and errors for several spellings of one key, with a source that
// returns a spelling of its own.
func TestNormalize_BatchesUseTheCallersKeys(t *testing.T) {
	InFakeTimeInBothModes(t, func(t *testing.T, client *cache.Client) {
		load := func(_ context.Context, keys []string) (map[string]string, error) {
			if len(keys) != 3 {
				t.Errorf("the loader got %q", keys)
			}
			return map[string]string{"Ada": V0}, &cache.KeyErrors[string]{ByKey: map[string]error{"bAd": ErrDatabase}}
		}
		c := MustNew(t, client, "user", load, cache.Policy{TTL: time.Hour}, cache.Hooks[string, string]{Normalize: strings.ToLower})
		got, err := c.GetMany(t.Context(), []string{"ADA", "ada", "aDa", "ADA", "Missing", "BAD", "Bad"})
		if want := map[string]string{"ADA": V0, "ada": V0, "aDa": V0}; !maps.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
		wantFailed(t, err, ErrDatabase, "BAD", "Bad")

		wantFailed(t, c.SetMany(t.Context(), map[string]string{"ada": V1, "ADA": V2, "Grace": V1}), cache.ErrBadKey, "ada", "ADA")
		got, err = c.GetMany(t.Context(), []string{"ada", "grace"})
		if want := map[string]string{"ada": V0, "grace": V1}; err != nil || !maps.Equal(got, want) {
			t.Errorf("got %v, %v; want %v", got, err, want)
		}
	})
}

func wantFailed(t *testing.T, err, cause error, keys ...string) {
	t.Helper()
	failed, ok := errors.AsType[*cache.KeyErrors[string]](err)
	if !ok || len(failed.ByKey) != len(keys) {
		t.Fatalf("got %v, want errors for %q", err, keys)
	}
	for _, key := range keys {
		MustBe(t, failed.ByKey[key], cause)
	}
}

// TestNormalize_IndexFindsAnotherSpelling checks that the row behind an index is the one that writers invalidate.
func TestNormalize_IndexFindsAnotherSpelling(t *testing.T) {
	InFakeModes(t, func(t *testing.T, w *World, open Opener) {
		rows, ctx := open(lowerKeys), t.Context()
		find := func(context.Context, int) (string, error) { return "KEY", nil }
		index := Must(cache.NewIndex(rows.Cache, "number", find, func(string) int { return 7 }))
		for _, value := range []string{V0, V1} {
			w.Put("key", value)
			MustDo(t, rows.Invalidate(ctx, "key"))
			if one, many := Must(index.Get(ctx, 7)), Must(index.GetMany(ctx, []int{7})); one != value || many[7] != value {
				t.Errorf("got %q and %v, want %q", one, many, value)
			}
		}
	})
}
