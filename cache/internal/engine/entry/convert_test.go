package entry_test

import (
	"math"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
)

// encode returns the fill for a value.
func encode[V any](t *testing.T, c *Cache, value V) *store.Fill {
	t.Helper()
	fill, err := c.Entries.Encode(NewRow("k", value))
	Is(t, err, nil)
	return &fill
}

func TestEncode_TellsANilSliceFromAnEmptyOne(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache(Holding[[]byte](), func(s *Setup) { s.Values.KeepsNil = true })
		null, empty := encode(t, c, []byte(nil)), encode(t, c, []byte{})
		Equal(t, "nil is marked", null.Nil, true)
		Equal(t, "its row is nil", c.Values.Of(null.Entry).IsNil(), true)
		Equal(t, "an empty slice is marked", empty.Nil, false)
	})
}

func TestEncode_RemembersTheLastFailure(t *testing.T) {
	for step, option := range map[string]Option{"encode": FailingEncode, "read back": FailingDecode} {
		Case(t, step, func(t *testing.T, w *World) {
			c := w.Cache(option)
			fill := encode(t, c, "v")
			Equal(t, "the value stays local", fill.LocalOnly, true)
			Equal(t, "the value", Text(fill.Entry), "v")
			last := c.Entries.LatestDefect()
			Is(t, last.Cause, base.ErrCodec)
			Equal(t, "the error names the step", strings.Contains(last.Cause.Error(), step), true)
			Equal(t, "counted", c.Counters.EncodeErrors.Load(), 1)
			Equal(t, "its age", time.Since(last.At), 0)
		})
	}
}

func TestAdmit_WarnsOnceOfLargeValues(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache(Versioned)
		for range 3 {
			Equal(t, "a large value is admitted", c.Entries.Admit(encode(t, c, TooLarge)), false)
			Equal(t, "warnings", c.Process.Logs.Count("exceeds Policy.MaxValueBytes"), 1)
		}
		small := encode(t, c, "v@7")
		Equal(t, "a small value is admitted", c.Entries.Admit(small), true)
		Equal(t, "its version", small.Version, 7)
	})
}

func TestDigest_IsEqualOnlyForEncodedValues(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		repeats := func(c *Cache) bool {
			first := c.Entries.Digest(encode(t, c, "v"), false)
			return c.Entries.Digest(encode(t, c, "v"), false) == first
		}
		Equal(t, "encoded values", repeats(w.Cache()), true)
		Equal(t, "live objects", repeats(w.Cache(LocalOnly)), false)
	})
}

func TestDecode_RestoresTheRowThatWasStored(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache()
		for _, text := range []string{"v", ""} {
			stored := c.Put("k", text)
			w.Sleep(time.Second)
			item := c.Lookup("k")
			reads := tracking.NewRecorder(c.Cache)
			decoded, err := c.Entries.Decode(item, &item.Lookup, tracking.Verified{List: reads.List()})
			Is(t, err, nil)

			row := decoded.Row
			Equal(t, "the value", Text(row), Text(stored))
			Equal(t, "the origin", row.Origin, stored.Origin)
			Equal(t, "the digest", row.Digest, stored.Digest)
			Equal(t, "the dependencies", tracking.ListOf(row.Tags), reads.List())
			c.Near("the load", row.Loaded, -time.Second)
		}
	})
}

func TestDecode_CombinesTheVerdicts(t *testing.T) {
	const valid, invalid, unknown = validity.Valid, validity.Invalid, validity.Unknown
	Run(t, func(t *testing.T, w *World) {
		c := w.Cache(Tagged)
		c.Put("valid", "v|blue")
		c.Put("invalid", "v|red")
		Is(t, c.Process.InvalidateTag("red"), nil)

		for _, test := range []struct {
			key         string
			synced      bool
			inner, want validity.Verdict
		}{
			{"valid", true, valid, valid},
			{"valid", true, invalid, invalid},
			{"valid", true, unknown, unknown},
			{"valid", false, valid, unknown},
			{"valid", false, invalid, invalid},
			{"invalid", false, valid, invalid},
			{"invalid", true, unknown, invalid},
		} {
			item := c.Lookup(test.key)
			item.TagsSynced = test.synced
			decoded, _ := c.Entries.Decode(item, &item.Lookup, tracking.Verified{Verdict: test.inner})
			if decoded.Verdict != test.want {
				t.Errorf("%+v: got %v", test, decoded.Verdict)
			}
		}
	})
}

func TestCost_DependsOnTheKindOfCache(t *testing.T) {
	costs := func(n int64) Option { return func(s *Setup) { s.Values.Cost = func(*base.Row) int64 { return n } } }
	Run(t, func(t *testing.T, w *World) {
		cost := func(key, text string, options ...Option) int64 {
			c := w.Cache(options...)
			row := NewRow(key, text)
			row.Negative = text == ""
			c.Entries.CheckTags(row, c.Validity.TagStamp())
			if c.Kind.Tracked {
				tracking.NewRecorder(c.Cache).List().Attach(row)
			}
			return c.Entries.Cost(c.Item(key), row, []byte(`"`+text+`"`))
		}
		const liveObject = 4 << 10
		long := strings.Repeat("k", 1000)
		hashed := func(s *Setup) {
			encode := s.Keys.Encode
			s.Keys.Hooked = true
			s.Keys.Encode = func(base.Key) (string, uint64, error) { return encode(new("digest")) }
		}

		plain := cost("k", "v|a")
		Equal(t, "a small value is cheaper than a live object", plain < liveObject, true)
		Equal(t, "a long key counts", cost(long, "v|a")-plain >= 999, true)
		Equal(t, "a long key behind a digest counts", cost(long, "v|a", hashed)-plain >= 999, true)
		Equal(t, "tags count", cost("k", "v|a", Tagged) > plain, true)
		Equal(t, "without a local tier", cost("k", "v", WithoutLocal), 0)
		Equal(t, "a live object", cost("k", "v", LocalOnly), liveObject+1)
		Equal(t, "a missing one is cheaper", cost("k", "", LocalOnly) < liveObject, true)
		Equal(t, "Hooks.Cost", cost("k", "v", costs(7)), 7)
		Equal(t, "dependencies add to it", cost("k", "v", costs(7), Tracked) > 7, true)
		Equal(t, "the sum does not overflow", cost("k", "v", costs(math.MaxInt64), Tracked), math.MaxInt64)
	})
}

func TestCost_WarnsOnceOfALiveObjectThatNeverFits(t *testing.T) {
	byLength := func(s *Setup) { s.Values.Cost = func(row *base.Row) int64 { return int64(len(Text(row))) << 10 } }
	Run(t, func(t *testing.T, w *World) {
		warnings := func(c *Cache, text string) int {
			c.Entries.Cost(c.Item("k"), NewRow("k", text), nil)
			return c.Process.Logs.Count("live object exceeds LocalBytes")
		}
		live := w.Cache(LocalOnly, byLength)
		Equal(t, "an encoded value", warnings(w.Cache(byLength), TooLarge), 0)
		Equal(t, "a small object", warnings(live, "v"), 0)
		Equal(t, "a large object", warnings(live, TooLarge), 1)
		Equal(t, "another one", warnings(live, TooLarge), 1)
	})
}
