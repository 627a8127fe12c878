package data

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// storesCompact loads a new key and reports whether its entry is compact.
func storesCompact(t *testing.T, w *World, i *Instance, key string) bool {
	t.Helper()
	w.Put(key, V1)
	i.MustGet(t, key, V1)
	AwaitIdle(t, i.Client)
	w.Holds(t, i, key, V1)
	return strings.HasPrefix(w.Raw(t, i, key), "\x9fNS3")
}

func TestEntryFormat_NewCacheIsCompact(t *testing.T) {
	for _, invalidateFirst := range []bool{false, true} {
		InFakeWorld(t, func(t *testing.T, w *World) {
			first, second := w.Instance(t), w.Instance(t)
			if invalidateFirst {
				MustDo(t, first.InvalidateAll(t.Context()))
			}
			if !storesCompact(t, w, first, "a") {
				t.Error("the process that created the cache stored an entry that is not compact")
			}
			second.MustGetFrom(t, "a", V1, cache.TierRedis)
			if !storesCompact(t, w, second, "b") {
				t.Error("a process that has read a compact entry stored one that is not")
			}
		})
	}
}

// The cache may belong to an older release, whose Set fails on a compact entry.
func TestEntryFormat_ExistingCacheAwaitsEvidence(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		storesCompact(t, w, w.Instance(t, func(s *Setup) { s.Config.EntryFormat = cache.FormatCompatible }), "a")
		i := w.Instance(t)
		if storesCompact(t, w, i, "b") {
			t.Error("a process stored a compact entry before it could know of older releases")
		}
		time.Sleep(time.Hour + time.Second)
		if !storesCompact(t, w, i, "c") {
			t.Error("the entry is not compact after an hour without older releases")
		}
	})
}

// A lease rewrites a compact entry, which would double the replication traffic of large values.
func TestEntryFormat_LargeValueIsNotCompact(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		i := w.Instance(t, func(s *Setup) { s.Config.EntryFormat = cache.FormatCompact })
		for size, want := range map[int]bool{4096: true, 4097: false} {
			MustDo(t, i.Set(t.Context(), "k", strings.Repeat("x", size)))
			if got := strings.HasPrefix(w.Raw(t, i, "k"), "\x9fNS3"); got != want {
				t.Errorf("a value of %d bytes is compact: %v", size, got)
			}
		}
	})
}

func TestEntryFormat_CacheWithoutALoaderIsCompactOnlyOnRequest(t *testing.T) {
	for _, format := range []cache.EntryFormat{cache.FormatAuto, cache.FormatCompact} {
		InFakeWorld(t, func(t *testing.T, w *World) {
			i := w.Instance(t, WithoutLoader, func(s *Setup) { s.Config.EntryFormat = format })
			MustDo(t, i.Set(t.Context(), "set", V1))
			_, err := i.Fetch(t.Context(), "fetched", func(context.Context) (string, error) { return V1, nil })
			MustDo(t, err)
			AwaitIdle(t, i.Client)
			for _, key := range []string{"set", "fetched"} {
				if w.Holds(t, i, key, V1); strings.HasPrefix(w.Raw(t, i, key), "\x9fNS3") != (format == cache.FormatCompact) {
					t.Errorf("%s: %q", format, w.Raw(t, i, key))
				}
			}
		})
	}
}
