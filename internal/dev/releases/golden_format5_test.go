package main

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/invalidation/feed"
	"github.com/go-nearside/nearside/ratelimit"
)

// compactMagic begins an entry in the compact format.
const compactMagic = "\x9fNS3"

// sinceCompactEntries runs a test for each release that has stored the data of write_format5.go.
func sinceCompactEntries(t *testing.T, test func(t *testing.T, release string)) {
	for _, release := range []string{"47e802f", "a416335"} {
		t.Run(release, func(t *testing.T) { test(t, release) })
	}
}

func TestGolden_CompactValueFromSet(t *testing.T) {
	sinceCompactEntries(t, func(t *testing.T, release string) {
		if stored := golden(t)[release]["golden:c:compact:k"]; !strings.HasPrefix(string(stored), compactMagic) {
			t.Fatalf("the golden entry is not compact: %q", stored)
		}
		c, err := cache.New[string, string](openGolden(t, release), "compact", nil, lasting)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := c.Get(t.Context(), "k"); got != "blue" || err != nil {
			t.Errorf("Get = %q, %v", got, err)
		}
	})
}

func TestGolden_HashedKeysAndConditionalWrites(t *testing.T) {
	sinceCompactEntries(t, func(t *testing.T, release string) {
		ctx := t.Context()
		c, err := cache.New[string, string](openGolden(t, release), "sessions", nil, sessionPolicy)
		if err != nil {
			t.Fatal(err)
		}
		for key, want := range sessions {
			if got, err := c.Get(ctx, key); got != want || err != nil {
				t.Errorf("Get(%q) = %q, %v; want %q", key, got, err, want)
			}
			if added, err := c.Add(ctx, key, "other"); added || err != nil {
				t.Errorf("Add(%q) = %v, %v; want false", key, added, err)
			}
			if replaced, err := c.Replace(ctx, key, "next"); !replaced || err != nil {
				t.Errorf("Replace(%q) = %v, %v; want true", key, replaced, err)
			}
			if got, err := c.Take(ctx, key); got != "next" || err != nil {
				t.Errorf("Take(%q) = %q, %v", key, got, err)
			}
		}
	})
}

// A new id in the placeholder would make the processes of the release rebuild their objects.
func TestGolden_PlaceholderKeepsItsID(t *testing.T) {
	sinceCompactEntries(t, func(t *testing.T, release string) {
		const key = "golden:c:live:k"
		id := func(entry []byte) string { return string(entry[27:32]) } // the fill id of a compact entry
		set := golden(t)[release]
		rdb := restore(t, set)
		client, err := open(rdb)
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		c, err := cache.New(client, "live", cache.Single(func(context.Context, string) (string, error) { return "rebuilt", nil }), localOnly)
		if err != nil {
			t.Fatal(err)
		}

		if got, err := c.Get(t.Context(), "k"); got != "rebuilt" || err != nil {
			t.Errorf("Get = %q, %v", got, err)
		}
		stored, err := rdb.Get(t.Context(), key).Bytes()
		if err != nil {
			t.Fatal(err)
		}
		if id(stored) != id(set[key]) {
			t.Errorf("the placeholder %q became %q", set[key], stored)
		}
	})
}

func TestGolden_ShadowLimit(t *testing.T) {
	sinceCompactEntries(t, func(t *testing.T, release string) {
		limiter, err := ratelimit.New(restore(t, golden(t)[release]), "limits", ratelimit.Options{Namespace: namespace, Budget: 5 * time.Second})
		if err != nil {
			t.Fatal(err)
		}
		defer limiter.Close()
		for _, refusals := range []int{0, 1} { // two of three requests are used
			r, err := limiter.Allow(t.Context(), "shadow", shadowLimit)
			if !r.Allowed || len(r.ShadowRefused) != refusals || errors.Join(err, r.Err) != nil {
				t.Errorf("Allow = %+v, %v; want %d shadow refusals", r, err, refusals)
			}
		}
	})
}

func TestGolden_BinlogCheckpoint(t *testing.T) {
	sinceCompactEntries(t, func(t *testing.T, release string) {
		set := golden(t)[release]
		renewCheckpoints(set)
		err := withSink(t.Context(), restore(t, set), func(sink *feed.Sink) error {
			saved, err := sink.Saved(t.Context())
			if want := []string{binlogState, binlogState}; !slices.Equal(saved["users"], want) { // the key rule and the tag rule
				t.Errorf("Saved = %q, want %q", saved, want)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	})
}

// renewCheckpoints moves the two expiry times of each checkpoint. Otherwise the tests would fail after a year.
func renewCheckpoints(set map[string][]byte) {
	expiry := uint64(time.Now().Add(time.Hour).UnixMicro())
	for key, entry := range set {
		if strings.HasPrefix(key, "golden:c:feed shop:") || strings.HasPrefix(key, "golden:c:feed options:") {
			binary.BigEndian.PutUint64(entry[16:], expiry)
			binary.BigEndian.PutUint64(entry[24:], expiry)
		}
	}
}
