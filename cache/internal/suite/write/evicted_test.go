package write

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func mustNameRemedy(t *testing.T, err, want error, remedy string) {
	t.Helper()
	if !errors.Is(err, want) || !strings.Contains(err.Error(), remedy) {
		t.Errorf("got %v, want %v with %q", err, want, remedy)
	}
}

// A revoked token must not be accepted because Redis has evicted its key.
func TestEviction_MakesAuthoritativeCachesRefuse(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	ctx, server := t.Context(), redistest.Start(t, "--maxmemory", "100mb", "--maxmemory-policy", "volatile-lru")
	open := func(name string, policy cache.Policy) *cache.Cache[string, string] {
		return MustNew[string, string](t, Open(t, server.Client(t), Patient(cache.Config{})), name, nil, policy)
	}
	revoked, carts, sessions := open("revoked", cache.Denying(time.Hour)), open("carts", cache.Authoritative(time.Hour)), open("sessions", cache.Granting(time.Hour))
	MustDo(t, revoked.Set(ctx, "token", V1)) // the policy alone changes nothing
	_, err := revoked.Get(ctx, "valid")
	MustBe(t, err, cache.ErrNotCached)

	server.EvictAll(t)
	_, err = open("revoked", cache.Denying(time.Hour)).Get(ctx, "token")
	mustNameRemedy(t, err, cache.ErrUnavailable, "noeviction")
	Eventually(t, "running processes notice it", func() bool {
		_, err := revoked.Get(ctx, "token")
		return errors.Is(err, cache.ErrUnavailable) && errors.Is(carts.Set(ctx, "cart", V1), cache.ErrUnknown)
	})
	if found := fmt.Sprint(revoked.Client().Check(ctx)); !strings.Contains(found, "has evicted keys") {
		t.Errorf("Check returned %s", found)
	}
	_, err = revoked.GetMany(ctx, []string{"token", "valid"})
	MustBe(t, err, cache.ErrUnavailable)
	_, err = revoked.Take(ctx, "token")
	MustBe(t, err, cache.ErrUnavailable)
	_, err = revoked.Add(ctx, "nonce", V1)
	mustNameRemedy(t, err, cache.ErrUnknown, "noeviction")

	for _, c := range []*cache.Cache[string, string]{revoked, carts} {
		mustNameRemedy(t, c.SetMany(ctx, map[string]string{"a": V1, "b": V2}), cache.ErrUnknown, "noeviction")
		if got, err := c.Take(ctx, "a"); got != V1 || err != nil {
			t.Errorf("Take in %s returned %q, %v", c.Name(), got, err)
		}
		MustDo(t, c.Invalidate(ctx, "b"))
	}
	MustDo(t, sessions.Set(ctx, "token", V1))
	_, err = carts.Get(ctx, "none")
	MustBe(t, err, cache.ErrNotCached)

	server.Config(t, "maxmemory-policy", "noeviction")
	Eventually(t, "the remedy works", func() bool { return revoked.Set(ctx, "token", V1) == nil })
	_, err = revoked.Get(ctx, "valid")
	MustBe(t, err, cache.ErrNotCached)
}

func TestOpenLocal_RefusesNewKeysInsteadOfEvicting(t *testing.T) {
	for name, policy := range map[string]cache.Policy{"denying": cache.Denying(time.Hour), "authoritative": cache.Authoritative(time.Hour)} {
		t.Run(name, func(t *testing.T) {
			InFakeWorld(t, func(t *testing.T, _ *World) {
				const room = 100
				policy.LocalEntries = room
				ctx, c := t.Context(), MustNew[string, string](t, OpenLocal(t), "values", nil, policy)
				for n := range room {
					MustDo(t, c.Set(ctx, fmt.Sprint(n), V1))
				}
				for n := range 10 * room {
					mustNameRemedy(t, c.Set(ctx, fmt.Sprint("new", n), V1), cache.ErrNotKept, "LocalEntries")
				}
				for n := range room {
					Must(c.Get(ctx, fmt.Sprint(n)))
				}

				MustDo(t, c.Set(ctx, "0", V2))
				MustDo(t, c.Invalidate(ctx, "1"))
				MustDo(t, c.Set(ctx, "in its place", V1))
				MustDo(t, c.InvalidateAll(ctx))
				MustDo(t, c.Set(ctx, "after InvalidateAll", V1))
			})
		})
	}
}
