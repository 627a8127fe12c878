package read

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// TestNilPointer_IsCachedLikeAMissingRow checks that a row that is inserted without an invalidation appears after
// NegativeTTL, although the loader has reported its absence as (nil, nil).
func TestNilPointer_IsCachedLikeAMissingRow(t *testing.T) {
	oneMinute := func(int, *Article) time.Duration { return time.Minute }
	for name, c := range map[string]struct {
		policy   cache.Policy
		hooks    cache.Hooks[int, *Article]
		lifetime time.Duration
	}{
		"default":                    {lifetime: 30 * time.Second},
		"NegativeTTL":                {policy: cache.Policy{NegativeTTL: 5 * time.Second}, lifetime: 5 * time.Second},
		"NegativeTTL off":            {policy: cache.Policy{NegativeTTL: cache.Off}},
		"only StaleTTL":              {policy: cache.Policy{NegativeTTL: cache.Off, StaleTTL: time.Hour}},
		"only StaleTTL, live object": {policy: cache.Policy{NegativeTTL: cache.Off, StaleTTL: time.Hour, LocalOnly: true}},
		"live object":                {policy: cache.Policy{LocalOnly: true}, lifetime: 30 * time.Second},
		"tracked":                    {policy: cache.Policy{TrackDependencies: true}, lifetime: 30 * time.Second},
		"TTLFor overrides":           {hooks: cache.Hooks[int, *Article]{TTLFor: oneMinute}, lifetime: time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			InFakeTimeInBothModes(t, func(t *testing.T, client *cache.Client) {
				var row atomic.Pointer[Article]
				load := func(context.Context, int) (*Article, error) { return row.Load(), nil }
				c.policy.TTL = time.Hour
				c.policy.Jitter = cache.Off
				articles := MustNew(t, client, "article", cache.Single(load), c.policy, c.hooks)
				expect := func(when string, found bool) {
					t.Helper()
					one := Must(articles.Get(t.Context(), 1))
					many := Must(articles.GetMany(t.Context(), []int{1, 2}))
					if (one != nil) != found || (many[2] != nil) != found || len(many) != 2 {
						t.Fatalf("%s: got %v and %v", when, one, many)
					}
				}

				expect("before the insert", false)
				row.Store(&Draft)
				if c.lifetime > 0 {
					time.Sleep(c.lifetime - time.Second)
					expect("while the absence is cached", false)
					time.Sleep(2 * time.Second)
				}
				expect("once no absence is cached", true)
			})
		})
	}
}

// Many loaders return nil as an ordinary result, such as for a user without a profile, which an outage must not turn into
// an error.
func TestNilPointer_IsServedStale(t *testing.T) {
	for name, policy := range map[string]cache.Policy{
		"default":         {},
		"NegativeTTL off": {NegativeTTL: cache.Off},
		"NegativeTTL":     {NegativeTTL: time.Second},
		"live object":     {LocalOnly: true},
		"tracked":         {TrackDependencies: true},
	} {
		t.Run(name, func(t *testing.T) {
			InFakeTimeInBothModes(t, func(t *testing.T, client *cache.Client) {
				var down atomic.Bool
				load := func(context.Context, int) (*Article, error) {
					if down.Load() {
						return nil, ErrDatabase
					}
					return nil, nil
				}
				policy.TTL, policy.StaleTTL = 4*time.Second, 10*time.Second
				c := MustNew(t, client, "article", cache.Single(load), policy)
				Must(c.GetMany(t.Context(), []int{1, 2, 3}))

				down.Store(true)
				time.Sleep(policy.TTL + time.Second)
				if r, err := c.GetResult(t.Context(), 1); r.Value != nil || !r.Stale || err != nil {
					t.Errorf("GetResult = %+v, %v; want a stale nil", r, err)
				}
				if found, err := c.GetMany(t.Context(), []int{1, 2}); len(found) != 2 || err != nil {
					t.Errorf("GetMany = %v, %v; want two nils", found, err)
				}

				MustDo(t, c.Invalidate(t.Context(), 2))
				_, err := c.Get(t.Context(), 2)
				MustBe(t, err, ErrDatabase)
				time.Sleep(policy.StaleTTL)
				_, err = c.Get(t.Context(), 3)
				MustBe(t, err, ErrDatabase)
			})
		})
	}
}

func TestNilPointer_DereferenceInAHookIsNamed(t *testing.T) {
	WithLog(t, func(t *testing.T, client *cache.Client, log *redistest.Log) {
		version := func(a *Article) uint64 { return uint64(a.Views) }
		c := MustNew(t, client, "article", nil, cache.Policy{TTL: time.Hour}, cache.Hooks[int, *Article]{Version: version})
		Must(c.Fetch(t.Context(), 1, func(context.Context) (*Article, error) { return nil, nil }))
		if log.Count("nil pointer dereference") != 1 {
			t.Errorf("the log has %q", log.String())
		}
	})
}

// TestNilPointer_WrittenValueKeepsItsTTL checks that only a loader's nil counts as a missing row, because a written one
// may be the only copy.
func TestNilPointer_WrittenValueKeepsItsTTL(t *testing.T) {
	InFakeTimeInBothModes(t, func(t *testing.T, client *cache.Client) {
		c := MustNew[int, *Article](t, client, "article", nil, cache.Policy{TTL: time.Hour})
		MustDo(t, c.Set(t.Context(), 1, nil))
		time.Sleep(time.Minute) // twice the default NegativeTTL
		if got, err := c.Get(t.Context(), 1); got != nil || err != nil {
			t.Errorf("got %v, %v", got, err)
		}
	})
}
