package cache_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// tagged derives tags from the text after the |, as in "one|red,round". A missing row has the tag "all".
func tagged(s *setup) {
	s.hooks.Tags = func(_, value string) []string {
		if value == "" {
			return []string{"all"}
		}
		_, tags, _ := strings.Cut(value, "|")
		return strings.FieldsFunc(tags, func(r rune) bool { return r == ',' })
	}
}

// awaitAllLive waits until the bus of each instance is live.
func awaitAllLive(t *testing.T, instances ...*instance) {
	t.Helper()
	for _, i := range instances {
		eventually(t, "the bus is live", func() bool { return i.client.Bus().Live() })
	}
}

func TestTags_InvalidationRemovesTaggedEntries(t *testing.T) {
	for name, bus := range map[string][]func(*setup){"with a bus": {tagged, withHeartbeat(slowHeartbeat)}, "without": {tagged, localTTL(time.Millisecond)}} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			a, b := w.instance(t, bus...), w.instance(t, bus...)
			if len(name) > len("without") {
				awaitAllLive(t, a, b)
			}
			w.put("1", "one|red")
			w.put("2", "two|red,round")
			w.put("3", "three|blue")
			read := func(i *instance) string {
				got, err := i.GetMany(t.Context(), []string{"1", "2", "3", "none"})
				mustDo(t, err)
				i.client.Idle(t)
				return fmt.Sprint(got["1"], " ", got["2"], " ", got["3"])
			}
			for _, i := range []*instance{a, b} {
				if got := read(i); got != "one|red two|red,round three|blue" {
					t.Fatalf("got %s", got)
				}
			}
			before := w.loads()
			w.put("1", "ONE|red")
			w.put("2", "TWO|red,round")
			w.put("3", "THREE|blue")
			mustDo(t, a.client.InvalidateTags(t.Context(), "red", "green"))
			if got := read(a); got != "ONE|red TWO|red,round three|blue" {
				t.Errorf("here: %s", got)
			}
			eventually(t, "the other one knows", func() bool { return read(b) == "ONE|red TWO|red,round three|blue" })
			if n := w.loads() - before; n != 1 {
				t.Errorf("%d loads, want 1 of the tagged keys for both instances", n)
			}
			w.put("none", "there is one now")
			mustDo(t, b.client.InvalidateTags(t.Context(), "all"))
			b.mustGet(t, "none", "there is one now")
		})
	}
}

func TestTags_OvertakenLoadIsNotCached(t *testing.T) {
	for _, by := range []string{"here", "elsewhere"} {
		t.Run(by, func(t *testing.T) {
			w := newWorld(t)
			a, b := w.instance(t, tagged, withHeartbeat(slowHeartbeat)), w.instance(t, tagged, withHeartbeat(slowHeartbeat))
			awaitAllLive(t, a, b)
			w.put("1", "old|red")
			load, first := w.startHeld(t, a, "1")
			w.put("1", "new|red")
			if by == "here" {
				mustDo(t, a.client.InvalidateTags(t.Context(), "red"))
			} else {
				tagCalls := a.client.TagCalls()
				mustDo(t, b.client.InvalidateTags(t.Context(), "red"))
				eventually(t, "the message arrives", func() bool { return a.client.TagCalls() != tagCalls })
			}
			second := a.startGet(t.Context(), "1") // joins the old load, but must not get its result
			eventually(t, "the second waits", func() bool { return a.Stats().Joined == 1 })
			load.open()
			receive(t, "the first", first).must(t, "old|red")
			receive(t, "the second", second).must(t, "new|red")
			a.client.Idle(t)
			a.mustGet(t, "1", "new|red")
			b.mustGet(t, "1", "new|red")
		})
	}
}

// An invalidation applies to a process that missed its message, and to one that started later.
func TestTags_InvalidationDuringAGapTakesEffect(t *testing.T) {
	w := newWorld(t)
	a, b := w.instance(t, tagged), w.instance(t, tagged, withHeartbeat(slowHeartbeat)) // a has no bus, so it sends no message
	awaitAllLive(t, b)
	w.put("1", "old|red")
	w.put("2", "two|blue")
	b.mustGet(t, "1", "old|red")
	b.mustGet(t, "2", "two|blue")
	b.client.Idle(t)
	mustDo(t, a.client.InvalidateTags(t.Context(), "red"))
	w.put("1", "new|red")
	w.put("2", "TWO|blue")
	b.client.MissAnything()
	b.mustGet(t, "1", "new|red")
	b.mustGetFrom(t, "2", "two|blue", cache.TierRedis)
	b.client.Idle(t)
	c := w.instance(t, tagged, withHeartbeat(slowHeartbeat))
	c.mustGetFrom(t, "1", "new|red", cache.TierRedis)
	c.mustGetFrom(t, "2", "two|blue", cache.TierRedis)
}

// An invalidation applies to other processes even if the sender has no bus, or Redis rejects its messages.
func TestTags_UnpublishedInvalidationTakesEffect(t *testing.T) {
	w := newWorld(t)
	a, b := w.instance(t, tagged), w.instance(t, tagged, withHeartbeat(fastHeartbeat))
	awaitAllLive(t, b)
	w.put("1", "old|red")
	w.put("2", "two|blue")
	b.awaitLocal(t, "1", "old|red")
	b.awaitLocal(t, "2", "two|blue")
	w.put("1", "new|red")
	w.put("2", "TWO|blue")
	mustDo(t, a.client.InvalidateTags(t.Context(), "red"))
	eventually(t, "the other one notices", func() bool { v, err := b.Get(t.Context(), "1"); return v == "new|red" && err == nil })
	b.mustGet(t, "2", "two|blue")
	mustDo(t, w.server.Admin().Del(t.Context(), a.client.TagsKey()).Err())
	eventually(t, "losing the tag set invalidates all tagged entries", func() bool { v, err := b.Get(t.Context(), "2"); return v == "TWO|blue" && err == nil })
}

// If Redis has no room to record a tag, the invalidation still takes effect, and applies to all tags.
func TestTags_RedisOutOfMemory(t *testing.T) {
	w := newWorldOn(t, redistest.Start(t))
	a, b := w.instance(t, tagged, withHeartbeat(fastHeartbeat)), w.instance(t, tagged, withHeartbeat(fastHeartbeat))
	awaitAllLive(t, a, b)
	w.put("1", "old|red")
	a.mustGet(t, "1", "old|red")
	a.client.Idle(t)
	b.awaitLocal(t, "1", "old|red")
	w.server.Config(t, "maxmemory", "1")
	w.put("1", "new|red")
	mustDo(t, a.client.InvalidateTags(t.Context(), "red"))
	a.mustGet(t, "1", "new|red")
	eventually(t, "the other one knows", func() bool { v, err := b.Get(t.Context(), "1"); return v == "new|red" && err == nil })
	w.server.Config(t, "maxmemory", "0")
}

// If too many tags are invalidated during an outage, all tagged entries are invalidated once Redis recovers.
func TestTags_PendingOverflowInvalidatesAllTags(t *testing.T) {
	w := newWorldOn(t, redistest.Start(t))
	quick := func(s *setup) { s.config.ReadBudget, s.config.WriteBudget = 200*time.Millisecond, 200*time.Millisecond }
	a, b := w.instance(t, tagged, quick, withHeartbeat(fastHeartbeat)), w.instance(t, tagged, quick, withHeartbeat(fastHeartbeat))
	a.client.RememberTags(10)
	awaitAllLive(t, a, b)
	w.put("1", "old|red")
	w.put("2", "two")
	b.awaitLocal(t, "1", "old|red")
	w.server.Pause(t)
	w.put("1", "new|red")
	many := []string{"red"}
	for i := range 20 {
		many = append(many, fmt.Sprint(i))
	}
	if err := a.client.InvalidateTags(t.Context(), many...); !errors.Is(err, cache.ErrUnconfirmed) {
		t.Errorf("err = %v", err)
	}
	a.mustGet(t, "1", "new|red")
	w.server.Resume(t)
	eventually(t, "the other one knows", func() bool { v, err := b.Get(t.Context(), "1"); return v == "new|red" && err == nil })
	eventually(t, "no retry is pending", func() bool { return a.client.Stats().UnconfirmedTags == 0 && !a.client.TagsPending() })
}

// The hook panics or returns invalid tags.
func TestTags_ValueWithInvalidTagsIsNotCached(t *testing.T) {
	for name, tags := range map[string]func(string, string) []string{
		"panic":    func(string, string) []string { panic("the hook") },
		"too many": func(string, string) []string { return make([]string, cache.MaxTags+1) },
		"empty":    func(string, string) []string { return []string{""} },
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			a := w.instance(t, func(s *setup) { s.hooks.Tags = tags })
			w.put("1", "one")
			for range 3 {
				a.mustGetFrom(t, "1", "one", cache.TierLoader)
				a.client.Idle(t)
			}
			w.lacks(t, a, "1", "one")
		})
	}
}

// The loss of the tag set is detected, so invalidated entries do not become valid again.
func TestTags_LostSetRevivesNoEntries(t *testing.T) {
	for name, lose := range map[string]func(t *testing.T, w *world, key string){
		"deleted": func(t *testing.T, w *world, key string) {
			mustDo(t, w.server.Admin().Del(t.Context(), key).Err())
		},
		"something else": func(t *testing.T, w *world, key string) {
			mustDo(t, w.server.Admin().Set(t.Context(), key, "x", 0).Err())
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			a := w.instance(t, tagged, localTTL(time.Millisecond))
			w.put("1", "old|red")
			a.mustGet(t, "1", "old|red")
			a.client.Idle(t)
			mustDo(t, a.client.InvalidateTags(t.Context(), "red"))
			w.put("1", "new|red")
			w.holds(t, a, "1", "old|red")
			lose(t, w, a.client.TagsKey())
			b := w.instance(t, tagged)
			b.mustGet(t, "1", "new|red")
			b.client.Idle(t)
			b.client.DropLocal()
			b.mustGetFrom(t, "1", "new|red", cache.TierRedis)
		})
	}
}

func TestTags_InvalidateAllTagsReachesEveryProcess(t *testing.T) {
	w := newWorld(t)
	a, b := w.instance(t, tagged, withHeartbeat(slowHeartbeat)), w.instance(t, tagged, withHeartbeat(slowHeartbeat))
	awaitAllLive(t, a, b)
	for _, i := range []*instance{a, b} {
		w.put("1", "old|red")
		w.put("2", "old")
		i.mustGet(t, "1", "old|red")
		i.mustGet(t, "2", "old")
		i.client.Idle(t)
	}
	w.put("1", "new|red")
	mustDo(t, a.client.InvalidateAllTags(t.Context()))
	a.mustGet(t, "1", "new|red")
	eventually(t, "the other one knows", func() bool { v, err := b.Get(t.Context(), "1"); return v == "new|red" && err == nil })
	mustDo(t, a.client.Close())
	if err := a.client.InvalidateAllTags(t.Context()); !errors.Is(err, cache.ErrClosed) {
		t.Errorf("closed: %v", err)
	}
}

func TestTags_UnconfirmedInvalidationIsRetried(t *testing.T) {
	for name, invalidate := range map[string]func(context.Context, *cache.Client) error{
		"one": func(ctx context.Context, c *cache.Client) error { return c.InvalidateTags(ctx, "red") },
		"all": func(ctx context.Context, c *cache.Client) error { return c.InvalidateAllTags(ctx) },
	} {
		t.Run(name, func(t *testing.T) { testUnconfirmedTags(t, invalidate) })
	}
}

func testUnconfirmedTags(t *testing.T, invalidate func(context.Context, *cache.Client) error) {
	w := newWorldOn(t, redistest.Start(t))
	quick := func(s *setup) { s.config.ReadBudget, s.config.WriteBudget = 200*time.Millisecond, 200*time.Millisecond }
	a, b := w.instance(t, tagged, quick, withHeartbeat(fastHeartbeat)), w.instance(t, tagged, quick, withHeartbeat(fastHeartbeat))
	awaitAllLive(t, a, b)
	w.put("1", "old|red")
	a.mustGet(t, "1", "old|red")
	b.mustGet(t, "1", "old|red")
	a.client.Idle(t)
	w.server.Pause(t)
	w.put("1", "new|red")
	if err := invalidate(t.Context(), a.client); !errors.Is(err, cache.ErrUnconfirmed) {
		t.Errorf("err = %v", err)
	}
	a.mustGet(t, "1", "new|red")
	a.awaitLocal(t, "1", "new|red") // values loaded since then are cached locally
	w.server.Resume(t)
	a.mustGet(t, "1", "new|red")
	eventually(t, "the other one knows", func() bool { v, err := b.Get(t.Context(), "1"); return v == "new|red" && err == nil })
}

func TestTags_InvalidatedValueIsNotServedStale(t *testing.T) {
	for name, local := range map[string]time.Duration{"here": 10 * time.Millisecond, "in Redis": cache.Off} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			a := w.instance(t, tagged, func(s *setup) {
				s.policy.TTL, s.policy.StaleTTL, s.policy.LocalTTL = 10*time.Millisecond, time.Hour, local
			})
			w.put("1", "old|red")
			a.mustGet(t, "1", "old|red")
			a.client.Idle(t)
			w.fail(errors.New("the source is down"))
			eventually(t, "it is stale", func() bool { r, err := a.GetResult(t.Context(), "1"); return r.Stale && err == nil })
			a.client.Idle(t)
			mustDo(t, a.client.InvalidateTags(t.Context(), "red"))
			if v, err := a.Get(t.Context(), "1"); err == nil {
				t.Errorf("got %s", v)
			}
		})
	}
}

func TestTags_OldestAreTrimmed(t *testing.T) {
	w := newWorld(t)
	a := w.instance(t, tagged, localTTL(time.Millisecond))
	a.client.KeepTags(64)
	w.put("1", "old|red")
	w.put("2", "two|blue")
	a.mustGet(t, "1", "old|red")
	a.client.Idle(t)
	mustDo(t, a.client.InvalidateTags(t.Context(), "red"))
	w.put("1", "new|red")
	a.mustGet(t, "2", "two|blue")
	a.client.Idle(t)
	for i := range 200 {
		mustDo(t, a.client.InvalidateTags(t.Context(), fmt.Sprint(i)))
	}
	if n := w.server.Admin().ZCard(t.Context(), a.client.TagsKey()).Val(); n > 65 || n < 32 {
		t.Errorf("%d tags are kept", n)
	}
	b := w.instance(t, tagged)
	b.mustGet(t, "1", "new|red")
	w.put("2", "TWO|blue")
	b.mustGet(t, "2", "TWO|blue") // it predates the retained invalidations
}

func TestTags_ArgumentsAreValidated(t *testing.T) {
	w := newWorld(t)
	a := w.instance(t, tagged)
	for want, tags := range map[string][]string{
		"a tag is 0 bytes long":    {"red", ""},
		"a tag is 1025 bytes long": {strings.Repeat("x", 1025)},
	} {
		if err := a.client.InvalidateTags(t.Context(), tags...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v; want %s", err, want)
		}
	}
	w.put("1", "old|red")
	a.mustGet(t, "1", "old|red")
	a.client.Idle(t)
	w.put("1", "new|red")
	many := []string{"", "red"} // an invalid tag does not block the others
	for i := range 2 * cache.MaxTags {
		many = append(many, fmt.Sprint(i))
	}
	if err := a.client.InvalidateTags(t.Context(), many...); err == nil {
		t.Error("an empty tag was accepted")
	}
	a.mustGet(t, "1", "new|red")
	mustDo(t, a.client.InvalidateTags(t.Context()))
	mustDo(t, a.client.Close())
	if err := a.client.InvalidateTags(context.Background(), "red"); !errors.Is(err, cache.ErrClosed) {
		t.Errorf("err = %v", err)
	}
}

// With a live bus, tags add no commands to a read. An invalidation is one command for any number of entries.
func TestTags_AddNoRoundTrips(t *testing.T) {
	w := newWorldOn(t, redistest.Start(t))
	a := w.instance(t, tagged, exactCounts, withHeartbeat(slowHeartbeat))
	awaitAllLive(t, a)
	keys := make([]string, 50) // few enough for one round trip at any speed
	for i := range keys {
		keys[i] = fmt.Sprint(i)
		w.put(keys[i], "v|red,round")
	}
	read := func() {
		t.Helper()
		if got, err := a.GetMany(t.Context(), keys); len(got) != len(keys) || err != nil {
			t.Fatalf("%d, %v", len(got), err)
		}
		a.client.Idle(t)
	}
	read()
	a.client.DropLocal()
	if sent := w.server.Commands(t, read); sent["mget"] != 1 || sent["evalsha"]+sent["eval"] != 0 {
		t.Errorf("a read of Redis took %v", sent)
	}
	if sent := w.server.Commands(t, func() { mustDo(t, a.client.InvalidateTags(t.Context(), "red")) }); sent["evalsha"]+sent["eval"] > 2 || sent["unlink"] > 1 {
		t.Errorf("an invalidation took %v", sent)
	}
	before := w.loads()
	read()
	if n := w.loads() - before; n != 1 {
		t.Errorf("%d loads, want one of all keys", n)
	}
}
