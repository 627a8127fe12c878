package write

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// unleasedWrites store a row that the caller has read at some earlier time.
var unleasedWrites = map[string]func(context.Context, *Instance) error{
	"Set": func(ctx context.Context, i *Instance) error { return i.Set(ctx, "k", V1) },
	"SetUntil": func(ctx context.Context, i *Instance) error {
		return i.SetUntil(ctx, "k", V1, time.Now().Add(time.Minute))
	},
	"SetMany": func(ctx context.Context, i *Instance) error { return i.SetMany(ctx, map[string]string{"k": V1}) },
	"Add":     func(ctx context.Context, i *Instance) error { _, err := i.Add(ctx, "k", V1); return err },
	"AddMany": func(ctx context.Context, i *Instance) error { return i.AddMany(ctx, map[string]string{"k": V1}) },
}

func mayServeStale(s *Setup) { s.Policy.StaleTTL = time.Hour }

// The row may have been changed and invalidated since, so neither it nor a page that is built from it may last.
func TestUnleasedWrite_LastsForDegradedTTL(t *testing.T) {
	for name, write := range unleasedWrites {
		t.Run(name, func(t *testing.T) {
			InFakeModes(t, func(t *testing.T, w *World, open Opener) {
				i := open(mayServeStale)
				page := Track(t, i, "page", i.Get, func(s *Setup) { s.Policy.TrackDependencies = false })
				w.Change(t, i, "k", V2)
				MustDo(t, write(t.Context(), i))
				i.MustGet(t, "k", V1)
				page.MustGet(t, "k", V1)

				time.Sleep(i.Client.Config().DegradedTTL)
				errDown := errors.New("database is down")
				w.Fail(errDown)
				_, err := i.Get(t.Context(), "k")
				MustBe(t, err, errDown)
				w.Fail(nil)
				page.MustGet(t, "k", V2)
				i.MustGet(t, "k", V2)
			})
		})
	}
}

func TestUnleasedWrite_ExpiresInRedis(t *testing.T) {
	for name, write := range unleasedWrites {
		t.Run(name, func(t *testing.T) {
			w := NewWorld(t)
			limit := func(s *Setup) { s.Config.DegradedTTL = 30 * time.Second }
			i := w.Instance(t, limit, mayServeStale)
			MustDo(t, write(t.Context(), i))
			if left := i.PTTL(t, "k"); left <= 0 || left > 30*time.Second {
				t.Errorf("Redis keeps the value for %v", left)
			}

			WriteThrough(t, i.Cache, "updated", V1)
			if left := i.PTTL(t, "updated"); left < time.Hour {
				t.Errorf("Redis keeps the value of Update for %v", left)
			}
			onlyCopies := NewWorld(t).Instance(t, limit, WithoutLoader)
			MustDo(t, write(t.Context(), onlyCopies))
			if left := onlyCopies.PTTL(t, "k"); left <= 30*time.Second {
				t.Errorf("Redis keeps an only copy for %v", left)
			}
		})
	}
}

// The request of a writer can end between its commit and its Set.
func TestSet_WithACanceledContextInvalidates(t *testing.T) {
	for _, name := range []string{"Set", "SetUntil", "SetMany"} {
		for mode, setup := range map[string]func(*Setup){"Redis": func(*Setup) {}, "OpenLocal": func(s *Setup) { s.Local = true }} {
			t.Run(name+"/"+mode, func(t *testing.T) {
				w := NewWorld(t)
				i := w.Instance(t, setup)
				WriteThrough(t, i.Cache, "k", V0)
				w.Put("k", V1)

				ctx, cancel := context.WithCancel(t.Context())
				cancel()
				MustBe(t, unleasedWrites[name](ctx, i), context.Canceled)
				i.MustGetFrom(t, "k", V1, cache.TierLoader)
				if mode == "Redis" {
					w.Instance(t, LocalTTL(cache.Off)).AwaitValue(t, "k", V1)
				}
			})
		}
	}
}

func TestLocalOnly_RefusesAVersionThatRedisCannotCompare(t *testing.T) {
	policy := cache.Policy{TTL: time.Hour, LocalOnly: true}
	_, err := cache.New(NewWorld(t).Instance(t).Client, "objects", nil, policy, byNumber)
	MustRefuse(t, err)

	c := MustNew(t, OpenLocal(t), "objects", nil, policy, byNumber)
	MustDo(t, c.Set(t.Context(), 1, version(2)))
	MustBe(t, c.Set(t.Context(), 1, version(1)), cache.ErrNotKept)
}
