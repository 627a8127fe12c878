package cache_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// storesCompact loads a new key and reports whether its entry is compact.
func (w *world) storesCompact(t *testing.T, i *instance, key string) bool {
	t.Helper()
	w.put(key, v1)
	i.mustGet(t, key, v1)
	i.client.Idle(t)
	w.holds(t, i, key, v1)
	return strings.HasPrefix(w.raw(t, i, key), "\x9fNS3")
}

func TestEntryFormat_NewCacheIsCompact(t *testing.T) {
	for _, invalidateFirst := range []bool{false, true} {
		inFakeWorld(t, func(t *testing.T, w *world) {
			first, second := w.instance(t), w.instance(t)
			if invalidateFirst {
				mustDo(t, first.InvalidateAll(t.Context()))
			}
			if !w.storesCompact(t, first, "a") {
				t.Error("the process that created the cache stored an entry that is not compact")
			}
			second.mustGetFrom(t, "a", v1, cache.TierRedis)
			if !w.storesCompact(t, second, "b") {
				t.Error("a process that has read a compact entry stored one that is not")
			}
		})
	}
}

// The cache may belong to an older release, whose Set fails on a compact entry.
func TestEntryFormat_ExistingCacheAwaitsEvidence(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		w.storesCompact(t, w.instance(t, func(s *setup) { s.config.EntryFormat = cache.FormatCompatible }), "a")
		i := w.instance(t)
		if w.storesCompact(t, i, "b") {
			t.Error("a process stored a compact entry before it could know of older releases")
		}
		time.Sleep(time.Hour + time.Second)
		if !w.storesCompact(t, i, "c") {
			t.Error("the entry is not compact after an hour without older releases")
		}
	})
}

// A lease rewrites a compact entry, which would double the replication traffic of large values.
func TestEntryFormat_LargeValueIsNotCompact(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		i := w.instance(t, func(s *setup) { s.config.EntryFormat = cache.FormatCompact })
		for size, want := range map[int]bool{4096: true, 4097: false} {
			mustDo(t, i.Set(t.Context(), "k", strings.Repeat("x", size)))
			if got := strings.HasPrefix(w.raw(t, i, "k"), "\x9fNS3"); got != want {
				t.Errorf("a value of %d bytes is compact: %v", size, got)
			}
		}
	})
}

func TestEntryFormat_CacheWithoutALoaderIsCompactOnlyOnRequest(t *testing.T) {
	for _, format := range []cache.EntryFormat{cache.FormatAuto, cache.FormatCompact} {
		inFakeWorld(t, func(t *testing.T, w *world) {
			i := w.instance(t, withoutLoader, func(s *setup) { s.config.EntryFormat = format })
			mustDo(t, i.Set(t.Context(), "set", v1))
			_, err := i.Fetch(t.Context(), "fetched", func(context.Context) (string, error) { return v1, nil })
			mustDo(t, err)
			i.client.Idle(t)
			for _, key := range []string{"set", "fetched"} {
				if w.holds(t, i, key, v1); strings.HasPrefix(w.raw(t, i, key), "\x9fNS3") != (format == cache.FormatCompact) {
					t.Errorf("%s: %q", format, w.raw(t, i, key))
				}
			}
		})
	}
}
