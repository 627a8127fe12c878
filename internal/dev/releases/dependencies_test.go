package main

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// A digest does not depend on the format of the inner entry, so the same list holds for those of each release.
func TestGolden_Dependencies(t *testing.T) {
	sets := golden(t)
	for _, release := range []string{"c8a2be9", "da6c672", "47e802f", "a416335", "335eb5c6"} {
		t.Run(release, func(t *testing.T) {
			for _, key := range []string{"golden:c:page", "golden:c:page:k"} {
				sets[release][key] = sets["47e802f"][key]
			}
			client, err := open(restore(t, sets[release]))
			if err != nil {
				t.Fatal(err)
			}
			defer client.Close()
			reader[row](t, client, "row", lasting)
			reader(t, client, "tagged", lasting, tagged)
			pages := reader[string](t, client, "page", tracking)
			if got, err := pages.Get(t.Context(), "k"); got != "Ada in blue" || err != nil {
				t.Errorf("Get = %q, %v", got, err)
			}
			if err := client.InvalidateTags(t.Context(), "colour blue"); err != nil {
				t.Fatal(err)
			}
			if _, err := pages.Get(t.Context(), "k"); !errors.Is(err, errLoaded) {
				t.Errorf("after the invalidation of an inner tag, Get returned %v", err)
			}
		})
	}
}

// followWriter checks that a tracked entry follows the invalidations of a release that does not know its cache.
func (f *fleet) followWriter(release string) {
	t, ctx := f.t, f.t.Context()
	client, err := cache.Open(f.redis.Client(t), fleetConfig())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	// The member does not read this key in the background, so only an invalidation ends these entries.
	const key = "inner"
	rows, err := cache.New(client, "row", cache.Single(func(ctx context.Context, key string) (string, error) {
		return f.source.Admin().Get(ctx, "row:"+key).Result()
	}), cache.Policy{TTL: time.Hour, LocalTTL: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	pages, err := cache.New(client, "page", cache.Single(rows.Get), cache.Policy{TTL: time.Hour, LocalTTL: time.Hour, TrackDependencies: true})
	if err != nil {
		t.Fatal(err)
	}
	redistest.Eventually(t, "the bus is live", client.Bus().Live)
	writer := f.start(release)
	for n := range 5 {
		want := fmt.Sprint("v", n)
		if _, err := writer.call("write %s %s", key, want); err != nil {
			t.Fatal(err)
		}
		redistest.Eventually(t, "a local hit with "+want, func() bool {
			r, err := pages.GetResult(ctx, key)
			return r.Value == want && r.Tier == cache.TierLocal && err == nil
		})
	}
	writer.in.Close()
	if err := writer.cmd.Wait(); err != nil {
		t.Errorf("%s: %v, and it logged %s", release, err, writer.log)
	}
}
