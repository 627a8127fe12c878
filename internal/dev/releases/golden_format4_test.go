package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/lock"
	"github.com/go-nearside/nearside/ratelimit"
)

func openGolden(t *testing.T, release string) *cache.Client {
	t.Helper()
	client, err := open(restore(t, golden(t)[release]))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}

func TestGolden_CompositeKeyNamedCodecAndIndex(t *testing.T) {
	for _, release := range []string{"da6c672", "47e802f", "a416335"} {
		t.Run(release, func(t *testing.T) { testGoldenAccounts(t, openGolden(t, release)) })
	}
}

func testGoldenAccounts(t *testing.T, client *cache.Client) {
	accounts, byName, err := openAccounts(client,
		func(context.Context, accountKey) (row, error) { return row{}, errLoaded },
		func(context.Context, string) (accountKey, error) { return adaKey, nil })
	if err != nil {
		t.Fatal(err)
	}
	if got, err := accounts.Get(t.Context(), adaKey); got != ada || err != nil {
		t.Errorf("Get = %v, %v", got, err)
	}
	if got, err := byName.Get(t.Context(), ada.Name); got != ada || err != nil {
		t.Errorf("Index.Get = %v, %v", got, err)
	}
	if s := client.Caches()[1].Stats(); s.RedisHits != 1 || s.DecodeErrors > 0 {
		t.Errorf("the stored index entry was not read: %+v", s)
	}
}

func TestGolden_LagMarkers(t *testing.T) {
	client := openGolden(t, "da6c672")
	recent := cache.Single(func(ctx context.Context, _ string) (bool, error) { return cache.RecentlyInvalidated(ctx), nil })
	for name, keys := range map[string]map[string]bool{"lag": {"k": true, "other": false}, "lag-all": {"other": true}} {
		c, err := cache.New(client, name, recent, lagging)
		if err != nil {
			t.Fatal(err)
		}
		for key, want := range keys {
			if got, err := c.Get(t.Context(), key); got != want || err != nil {
				t.Errorf("%s %s: RecentlyInvalidated = %v, %v; want %v", name, key, got, err, want)
			}
		}
	}
}

func TestGolden_OncePer(t *testing.T) {
	locker, err := lock.New(restore(t, golden(t)["da6c672"]), lock.Options{Namespace: namespace, Budget: 5 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	defer locker.Close()
	for period, result := range periods {
		if done, err := locker.Completed(t.Context(), "invoices", period); done != (result == nil) || err != nil {
			t.Errorf("Completed(%s) = %v, %v", period.Key, done, err)
		}
	}
}

func TestGolden_Quotas(t *testing.T) {
	for _, release := range []string{"da6c672", "47e802f", "a416335"} {
		set := golden(t)[release]
		// Move the stored period to the current month, so that the test does not expire.
		const key = "golden:r:limits:calendar"
		now, fields := time.Now().UTC(), strings.Split(string(set[key]), ",")
		start := time.Date(now.Year(), now.Month(), 1, 0, 0, 0, 0, time.UTC)
		fields[3], fields[4] = fmt.Sprint(start.Unix()), fmt.Sprint(start.AddDate(0, 1, 0).Unix()-start.Unix())
		fields[6] = strconv.FormatInt(now.Unix(), 10)
		set[key] = []byte(strings.Join(fields, ","))

		limiter, err := ratelimit.New(restore(t, set), "limits", ratelimit.Options{Namespace: namespace, Budget: 5 * time.Second})
		if err != nil {
			t.Fatal(err)
		}
		defer limiter.Close()
		for id, limit := range quotas {
			for _, want := range []bool{true, false} {
				if r, err := limiter.Allow(t.Context(), id, limit); r.Allowed != want || errors.Join(err, r.Err) != nil {
					t.Errorf("%s, %s: Allow = %+v, %v; want allowed %v", release, id, r, err, want)
				}
			}
		}
	}
}
