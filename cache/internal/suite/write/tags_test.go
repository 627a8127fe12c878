package write

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// awaitAllLive waits until the bus of each instance is live.
func awaitAllLive(t *testing.T, instances ...*Instance) {
	t.Helper()
	for _, i := range instances {
		Eventually(t, "the bus is live", func() bool { return i.Client.Bus().Live() })
	}
}

func TestTags_InvalidationRemovesTaggedEntries(t *testing.T) {
	for name, bus := range map[string][]func(*Setup){"with a bus": {Tagged, WithHeartbeat(SlowHeartbeat)}, "without": {Tagged, LocalTTL(time.Millisecond)}} {
		t.Run(name, func(t *testing.T) {
			w := NewWorld(t)
			a, b := w.Instance(t, bus...), w.Instance(t, bus...)
			if len(name) > len("without") {
				awaitAllLive(t, a, b)
			}
			w.Put("1", "one|red")
			w.Put("2", "two|red,round")
			w.Put("3", "three|blue")
			read := func(i *Instance) string {
				got, err := i.GetMany(t.Context(), []string{"1", "2", "3", "none"})
				MustDo(t, err)
				AwaitIdle(t, i.Client)
				return fmt.Sprint(got["1"], " ", got["2"], " ", got["3"])
			}
			for _, i := range []*Instance{a, b} {
				if got := read(i); got != "one|red two|red,round three|blue" {
					t.Fatalf("got %s", got)
				}
			}
			before := w.Loads()
			w.Put("1", "ONE|red")
			w.Put("2", "TWO|red,round")
			w.Put("3", "THREE|blue")
			MustDo(t, a.Client.InvalidateTags(t.Context(), "red", "green"))
			if got := read(a); got != "ONE|red TWO|red,round three|blue" {
				t.Errorf("here: %s", got)
			}
			Eventually(t, "the other one knows", func() bool { return read(b) == "ONE|red TWO|red,round three|blue" })
			if n := w.Loads() - before; n != 1 {
				t.Errorf("%d loads, want 1 of the tagged keys for both instances", n)
			}
			w.Put("none", "there is one now")
			MustDo(t, b.Client.InvalidateTags(t.Context(), "all"))
			b.MustGet(t, "none", "there is one now")
		})
	}
}

func TestTags_OvertakenLoadIsNotCached(t *testing.T) {
	for _, by := range []string{"here", "elsewhere"} {
		t.Run(by, func(t *testing.T) {
			w := NewWorld(t)
			a, b := w.Instance(t, Tagged, WithHeartbeat(SlowHeartbeat)), w.Instance(t, Tagged, WithHeartbeat(SlowHeartbeat))
			awaitAllLive(t, a, b)
			w.Put("1", "old|red")
			load, first := w.StartHeld(t, a, "1")
			w.Put("1", "new|red")
			if by == "here" {
				MustDo(t, a.Client.InvalidateTags(t.Context(), "red"))
			} else {
				tagCalls := TagCalls(a.Client)
				MustDo(t, b.Client.InvalidateTags(t.Context(), "red"))
				Eventually(t, "the message arrives", func() bool { return TagCalls(a.Client) != tagCalls })
			}
			second := a.StartGet(t.Context(), "1") // joins the old load, but must not get its result
			Eventually(t, "the second waits", func() bool { return a.Stats().Joined == 1 })
			load.Open()
			Receive(t, "the first", first).Must(t, "old|red")
			Receive(t, "the second", second).Must(t, "new|red")
			AwaitIdle(t, a.Client)
			a.MustGet(t, "1", "new|red")
			b.MustGet(t, "1", "new|red")
		})
	}
}

// An invalidation applies to a process that missed its message, and to one that started later.
func TestTags_InvalidationDuringAGapTakesEffect(t *testing.T) {
	w := NewWorld(t)
	a, b := w.Instance(t, Tagged), w.Instance(t, Tagged, WithHeartbeat(SlowHeartbeat)) // a has no bus, so it sends no message
	awaitAllLive(t, b)
	w.Put("1", "old|red")
	w.Put("2", "two|blue")
	b.MustGet(t, "1", "old|red")
	b.MustGet(t, "2", "two|blue")
	AwaitIdle(t, b.Client)
	MustDo(t, a.Client.InvalidateTags(t.Context(), "red"))
	w.Put("1", "new|red")
	w.Put("2", "TWO|blue")
	MissAnything(b.Client)
	b.MustGet(t, "1", "new|red")
	b.MustGetFrom(t, "2", "two|blue", cache.TierRedis)
	AwaitIdle(t, b.Client)
	c := w.Instance(t, Tagged, WithHeartbeat(SlowHeartbeat))
	c.MustGetFrom(t, "1", "new|red", cache.TierRedis)
	c.MustGetFrom(t, "2", "two|blue", cache.TierRedis)
}

// An invalidation applies to other processes even if the sender has no bus, or Redis rejects its messages.
func TestTags_UnpublishedInvalidationTakesEffect(t *testing.T) {
	w := NewWorld(t)
	a, b := w.Instance(t, Tagged), w.Instance(t, Tagged, WithHeartbeat(FastHeartbeat))
	awaitAllLive(t, b)
	w.Put("1", "old|red")
	w.Put("2", "two|blue")
	b.AwaitLocal(t, "1", "old|red")
	b.AwaitLocal(t, "2", "two|blue")
	w.Put("1", "new|red")
	w.Put("2", "TWO|blue")
	MustDo(t, a.Client.InvalidateTags(t.Context(), "red"))
	Eventually(t, "the other one notices", func() bool { v, err := b.Get(t.Context(), "1"); return v == "new|red" && err == nil })
	b.MustGet(t, "2", "two|blue")
	MustDo(t, w.Server.Admin().Del(t.Context(), TagsKey(a.Client)).Err())
	Eventually(t, "losing the tag set invalidates all tagged entries", func() bool { v, err := b.Get(t.Context(), "2"); return v == "TWO|blue" && err == nil })
}

// If Redis has no room to record a tag, the invalidation still takes effect, and applies to all tags.
func TestTags_RedisOutOfMemory(t *testing.T) {
	w := NewWorldOn(t, redistest.Start(t))
	a, b := w.Instance(t, Tagged, WithHeartbeat(FastHeartbeat)), w.Instance(t, Tagged, WithHeartbeat(FastHeartbeat))
	awaitAllLive(t, a, b)
	w.Put("1", "old|red")
	a.MustGet(t, "1", "old|red")
	AwaitIdle(t, a.Client)
	b.AwaitLocal(t, "1", "old|red")
	w.Server.Config(t, "maxmemory", "1")
	w.Put("1", "new|red")
	MustDo(t, a.Client.InvalidateTags(t.Context(), "red"))
	a.MustGet(t, "1", "new|red")
	Eventually(t, "the other one knows", func() bool { v, err := b.Get(t.Context(), "1"); return v == "new|red" && err == nil })
	w.Server.Config(t, "maxmemory", "0")
}

// If too many tags are invalidated during an outage, all tagged entries are invalidated once Redis recovers.
func TestTags_PendingOverflowInvalidatesAllTags(t *testing.T) {
	w := NewWorldOn(t, redistest.Start(t))
	quick := func(s *Setup) { s.Config.ReadBudget, s.Config.WriteBudget = 200*time.Millisecond, 200*time.Millisecond }
	a, b := w.Instance(t, Tagged, quick, WithHeartbeat(FastHeartbeat)), w.Instance(t, Tagged, quick, WithHeartbeat(FastHeartbeat))
	RememberTags(a.Client, 10)
	awaitAllLive(t, a, b)
	w.Put("1", "old|red")
	w.Put("2", "two")
	b.AwaitLocal(t, "1", "old|red")
	w.Server.Pause(t)
	w.Put("1", "new|red")
	many := []string{"red"}
	for i := range 20 {
		many = append(many, fmt.Sprint(i))
	}
	if err := a.Client.InvalidateTags(t.Context(), many...); !errors.Is(err, cache.ErrUnconfirmed) {
		t.Errorf("err = %v", err)
	}
	a.MustGet(t, "1", "new|red")
	w.Server.Resume(t)
	Eventually(t, "the other one knows", func() bool { v, err := b.Get(t.Context(), "1"); return v == "new|red" && err == nil })
	Eventually(t, "no retry is pending", func() bool { return a.Client.Stats().UnconfirmedTags == 0 && !TagsPending(a.Client) })
}

// The hook panics or returns invalid tags.
func TestTags_ValueWithInvalidTagsIsNotCached(t *testing.T) {
	for name, tags := range map[string]func(string, string) []string{
		"panic":    func(string, string) []string { panic("the hook") },
		"too many": func(string, string) []string { return make([]string, cache.MaxTags+1) },
		"empty":    func(string, string) []string { return []string{""} },
	} {
		t.Run(name, func(t *testing.T) {
			w := NewWorld(t)
			a := w.Instance(t, func(s *Setup) { s.Hooks.Tags = tags })
			w.Put("1", "one")
			for range 3 {
				a.MustGetFrom(t, "1", "one", cache.TierLoader)
				AwaitIdle(t, a.Client)
			}
			w.Lacks(t, a, "1", "one")
		})
	}
}

// The loss of the tag set is detected, so invalidated entries do not become valid again.
func TestTags_LostSetRevivesNoEntries(t *testing.T) {
	for name, lose := range map[string]func(t *testing.T, w *World, key string){
		"deleted": func(t *testing.T, w *World, key string) {
			MustDo(t, w.Server.Admin().Del(t.Context(), key).Err())
		},
		"something else": func(t *testing.T, w *World, key string) {
			MustDo(t, w.Server.Admin().Set(t.Context(), key, "x", 0).Err())
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := NewWorld(t)
			a := w.Instance(t, Tagged, LocalTTL(time.Millisecond))
			w.Put("1", "old|red")
			a.MustGet(t, "1", "old|red")
			AwaitIdle(t, a.Client)
			MustDo(t, a.Client.InvalidateTags(t.Context(), "red"))
			w.Put("1", "new|red")
			w.Holds(t, a, "1", "old|red")
			lose(t, w, TagsKey(a.Client))
			b := w.Instance(t, Tagged)
			b.MustGet(t, "1", "new|red")
			AwaitIdle(t, b.Client)
			DropLocal(b.Client)
			b.MustGetFrom(t, "1", "new|red", cache.TierRedis)
		})
	}
}

func TestTags_InvalidateAllTagsReachesEveryProcess(t *testing.T) {
	w := NewWorld(t)
	a, b := w.Instance(t, Tagged, WithHeartbeat(SlowHeartbeat)), w.Instance(t, Tagged, WithHeartbeat(SlowHeartbeat))
	awaitAllLive(t, a, b)
	for _, i := range []*Instance{a, b} {
		w.Put("1", "old|red")
		w.Put("2", "old")
		i.MustGet(t, "1", "old|red")
		i.MustGet(t, "2", "old")
		AwaitIdle(t, i.Client)
	}
	w.Put("1", "new|red")
	MustDo(t, a.Client.InvalidateAllTags(t.Context()))
	a.MustGet(t, "1", "new|red")
	Eventually(t, "the other one knows", func() bool { v, err := b.Get(t.Context(), "1"); return v == "new|red" && err == nil })
	MustDo(t, a.Client.Close())
	if err := a.Client.InvalidateAllTags(t.Context()); !errors.Is(err, cache.ErrClosed) {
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
	w := NewWorldOn(t, redistest.Start(t))
	quick := func(s *Setup) { s.Config.ReadBudget, s.Config.WriteBudget = 200*time.Millisecond, 200*time.Millisecond }
	a, b := w.Instance(t, Tagged, quick, WithHeartbeat(FastHeartbeat)), w.Instance(t, Tagged, quick, WithHeartbeat(FastHeartbeat))
	awaitAllLive(t, a, b)
	w.Put("1", "old|red")
	a.MustGet(t, "1", "old|red")
	b.MustGet(t, "1", "old|red")
	AwaitIdle(t, a.Client)
	w.Server.Pause(t)
	w.Put("1", "new|red")
	if err := invalidate(t.Context(), a.Client); !errors.Is(err, cache.ErrUnconfirmed) {
		t.Errorf("err = %v", err)
	}
	a.MustGet(t, "1", "new|red")
	a.AwaitLocal(t, "1", "new|red") // values loaded since then are cached locally
	w.Server.Resume(t)
	a.MustGet(t, "1", "new|red")
	Eventually(t, "the other one knows", func() bool { v, err := b.Get(t.Context(), "1"); return v == "new|red" && err == nil })
}

func TestTags_InvalidatedValueIsNotServedStale(t *testing.T) {
	for name, local := range map[string]time.Duration{"here": 10 * time.Millisecond, "in Redis": cache.Off} {
		t.Run(name, func(t *testing.T) {
			w := NewWorld(t)
			a := w.Instance(t, Tagged, func(s *Setup) {
				s.Policy.TTL, s.Policy.StaleTTL, s.Policy.LocalTTL = 10*time.Millisecond, time.Hour, local
			})
			w.Put("1", "old|red")
			a.MustGet(t, "1", "old|red")
			AwaitIdle(t, a.Client)
			w.Fail(errors.New("the source is down"))
			Eventually(t, "it is stale", func() bool { r, err := a.GetResult(t.Context(), "1"); return r.Stale && err == nil })
			AwaitIdle(t, a.Client)
			MustDo(t, a.Client.InvalidateTags(t.Context(), "red"))
			if v, err := a.Get(t.Context(), "1"); err == nil {
				t.Errorf("got %s", v)
			}
		})
	}
}

func TestTags_OldestAreTrimmed(t *testing.T) {
	w := NewWorld(t)
	a := w.Instance(t, Tagged, LocalTTL(time.Millisecond))
	KeepTags(a.Client, 64)
	w.Put("1", "old|red")
	w.Put("2", "two|blue")
	a.MustGet(t, "1", "old|red")
	AwaitIdle(t, a.Client)
	MustDo(t, a.Client.InvalidateTags(t.Context(), "red"))
	w.Put("1", "new|red")
	a.MustGet(t, "2", "two|blue")
	AwaitIdle(t, a.Client)
	for i := range 200 {
		MustDo(t, a.Client.InvalidateTags(t.Context(), fmt.Sprint(i)))
	}
	if n := w.Server.Admin().ZCard(t.Context(), TagsKey(a.Client)).Val(); n > 65 || n < 32 {
		t.Errorf("%d tags are kept", n)
	}
	b := w.Instance(t, Tagged)
	b.MustGet(t, "1", "new|red")
	w.Put("2", "TWO|blue")
	b.MustGet(t, "2", "TWO|blue") // it predates the retained invalidations
}

func TestTags_ArgumentsAreValidated(t *testing.T) {
	w := NewWorld(t)
	a := w.Instance(t, Tagged)
	for want, tags := range map[string][]string{
		"a tag is 0 bytes long":    {"red", ""},
		"a tag is 1025 bytes long": {strings.Repeat("x", 1025)},
	} {
		if err := a.Client.InvalidateTags(t.Context(), tags...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v; want %s", err, want)
		}
	}
	w.Put("1", "old|red")
	a.MustGet(t, "1", "old|red")
	AwaitIdle(t, a.Client)
	w.Put("1", "new|red")
	many := []string{"", "red"} // an invalid tag does not block the others
	for i := range 2 * cache.MaxTags {
		many = append(many, fmt.Sprint(i))
	}
	if err := a.Client.InvalidateTags(t.Context(), many...); err == nil {
		t.Error("an empty tag was accepted")
	}
	a.MustGet(t, "1", "new|red")
	MustDo(t, a.Client.InvalidateTags(t.Context()))
	MustDo(t, a.Client.Close())
	if err := a.Client.InvalidateTags(context.Background(), "red"); !errors.Is(err, cache.ErrClosed) {
		t.Errorf("err = %v", err)
	}
}

// With a live bus, tags add no commands to a read. An invalidation is one command for any number of entries.
func TestTags_AddNoRoundTrips(t *testing.T) {
	w := NewWorldOn(t, redistest.Start(t))
	a := w.Instance(t, Tagged, ExactCounts, WithHeartbeat(SlowHeartbeat))
	awaitAllLive(t, a)
	keys := make([]string, 50) // few enough for one round trip at any speed
	for i := range keys {
		keys[i] = fmt.Sprint(i)
		w.Put(keys[i], "v|red,round")
	}
	read := func() {
		t.Helper()
		if got, err := a.GetMany(t.Context(), keys); len(got) != len(keys) || err != nil {
			t.Fatalf("%d, %v", len(got), err)
		}
		AwaitIdle(t, a.Client)
	}
	read()
	DropLocal(a.Client)
	if sent := w.Server.Commands(t, read); sent["mget"] != 1 || sent["evalsha"]+sent["eval"] != 0 {
		t.Errorf("a read of Redis took %v", sent)
	}
	if sent := w.Server.Commands(t, func() { MustDo(t, a.Client.InvalidateTags(t.Context(), "red")) }); sent["evalsha"]+sent["eval"] > 2 || sent["unlink"] > 1 {
		t.Errorf("an invalidation took %v", sent)
	}
	before := w.Loads()
	read()
	if n := w.Loads() - before; n != 1 {
		t.Errorf("%d loads, want one of all keys", n)
	}
}
