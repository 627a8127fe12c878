package read

import (
	"context"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// TestNilPointer_IsCachedLikeAMissingRow checks that a row that is inserted without an invalidation appears after
// NegativeTTL, although the loader has reported its absence as (nil, nil).
func TestNilPointer_IsCachedLikeAMissingRow(t *testing.T) {
	halfHour := func(int, *Article) time.Duration { return 30 * time.Minute }
	for name, c := range map[string]struct {
		policy   cache.Policy
		hooks    cache.Hooks[int, *Article]
		lifetime time.Duration
	}{
		"default":          {lifetime: 30 * time.Second},
		"NegativeTTL":      {policy: cache.Policy{NegativeTTL: 5 * time.Second}, lifetime: 5 * time.Second},
		"NegativeTTL off":  {policy: cache.Policy{NegativeTTL: cache.Off}},
		"live object":      {policy: cache.Policy{LocalOnly: true}, lifetime: 30 * time.Second},
		"tracked":          {policy: cache.Policy{TrackDependencies: true}, lifetime: 30 * time.Second},
		"TTLFor overrides": {hooks: cache.Hooks[int, *Article]{TTLFor: halfHour}, lifetime: 30 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			InFakeTimeInBothModes(t, func(t *testing.T, client *cache.Client) {
				inserted := time.Now().Add(time.Millisecond)
				load := func(context.Context, int) (*Article, error) {
					if time.Now().Before(inserted) {
						return nil, nil
					}
					return &Draft, nil
				}
				c.policy.TTL, c.policy.Jitter = time.Hour, cache.Off
				articles := MustNew(t, client, "article", cache.Single(load), c.policy, c.hooks)
				for _, step := range []struct {
					pause time.Duration
					found bool
				}{{0, false}, {c.lifetime - time.Second, false}, {2 * time.Second, true}} {
					time.Sleep(step.pause)
					one, many := Must(articles.Get(t.Context(), 1)), Must(articles.GetMany(t.Context(), []int{1, 2}))
					if (one != nil) != step.found || (many[2] != nil) != step.found || len(many) != 2 {
						t.Fatalf("%v after the insert: %v and %v", time.Since(inserted), one, many)
					}
				}
			})
		})
	}
}

func TestNilPointer_IsNotServedStale(t *testing.T) {
	InFakeTimeInBothModes(t, func(t *testing.T, client *cache.Client) {
		c := MustNew[int, *Article](t, client, "article", nil, cache.Policy{TTL: time.Hour, StaleTTL: time.Hour})
		Must(c.Fetch(t.Context(), 1, func(context.Context) (*Article, error) { return nil, nil }))
		time.Sleep(time.Minute)
		_, err := c.Fetch(t.Context(), 1, func(context.Context) (*Article, error) { return nil, ErrDatabase })
		MustBe(t, err, ErrDatabase)
	})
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
		time.Sleep(30 * time.Minute)
		if got, err := c.Get(t.Context(), 1); got != nil || err != nil {
			t.Errorf("got %v, %v", got, err)
		}
	})
}
