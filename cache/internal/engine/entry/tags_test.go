package entry_test

import (
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
)

func TestResolveTags_LooksUpTheEntriesFromBeforeAGap(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		hookCalls := 0
		c := w.Cache(Tagged, Stale, func(s *Setup) {
			tags := s.Values.Tags
			s.Values.Tags = func(row *base.Row) []string {
				hookCalls++
				return tags(row)
			}
		})
		c.Put("expired", "v|blue")
		w.Sleep(TTL + time.Second)
		c.Put("valid", "v|blue")
		c.Put("invalid", "v|red")
		Is(t, w.Cache(Tagged).Process.InvalidateTag("red"), nil)
		c.Process.SkipTagChanges()
		c.Put("recent", "v|red")

		verdict := func(item *tiers.Item) validity.Verdict {
			decoded, _ := c.Entries.Decode(item, &item.Lookup, tracking.Verified{})
			return decoded.Verdict
		}
		expired, valid, invalid, unsynced := c.Lookup("expired"), c.Lookup("valid"), c.Lookup("invalid"), c.Lookup("valid")
		unsynced.TagsSynced = false
		rejected := c.Lookup("valid")
		rejected.State = store.StateMiss
		Equal(t, "before the lookup", verdict(valid), validity.Unknown)

		hookCalls = 0
		c.Entries.ResolveTags(t.Context(), expired, valid, invalid, unsynced, rejected, c.Lookup("recent"), c.Lookup("absent"))
		Equal(t, "entries that were decoded", hookCalls, 3)
		Equal(t, "an expired entry", verdict(expired), validity.Valid)
		Equal(t, "a valid entry", verdict(valid), validity.Valid)
		Equal(t, "an invalid entry", verdict(invalid), validity.Invalid)
	})
}

func TestInvalidVersion_NeedsAnInvalidatedTag(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache(Tagged, Versioned)
		c.Put("k", "v@7|red")
		versionIn := func(c *Cache) uint64 {
			item := c.Lookup("k")
			return c.Entries.InvalidVersion(item, &item.Lookup)
		}
		Equal(t, "a valid entry", versionIn(c), 0)
		Equal(t, "an entry that an untagged cache cannot decode", versionIn(w.Cache(Versioned, FailingDecode)), 0)
		Is(t, c.Process.InvalidateTag("red"), nil)
		Equal(t, "an invalid entry", versionIn(c), 7)
	})
}
