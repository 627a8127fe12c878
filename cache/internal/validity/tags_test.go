package validity

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/pending"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/group"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

// remoteTags is a tag set that pages its changes like the one in Redis, records its calls and can fail.
type remoteTags struct {
	store.TagSet
	err       error
	calls     []string
	meanwhile func() // runs before the next reply arrives
}

func (r *remoteTags) called(format string, args ...any) error {
	r.calls = append(r.calls, fmt.Sprintf(format, args...))
	if do := r.meanwhile; do != nil {
		r.meanwhile = nil
		do()
	}
	return r.err
}

func (r *remoteTags) Invalidate(ctx context.Context, send store.Sender, seen uint64, members []string) (store.TagChanges, error) {
	if err := r.called("invalidate %d", len(members)); !store.Applied(err) {
		return store.TagChanges{Floor: 1 << 40}, err // which must be ignored
	}
	changes, _ := r.TagSet.Invalidate(ctx, send, seen, members)
	return changes, r.err
}

func (r *remoteTags) Lookup(ctx context.Context, seen uint64, hashes []uint64) (store.TagChanges, error) {
	changes, _ := r.TagSet.Lookup(ctx, seen, hashes)
	return changes, r.called("look up %d", len(hashes))
}

func (r *remoteTags) Since(ctx context.Context, from, seen uint64, limit int, along []*transport.Command) (changes store.TagChanges, next uint64, err error) {
	changes, _, _ = r.TagSet.Since(ctx, from, seen, limit, nil)
	if numbers := slices.Sorted(maps.Values(changes.Tags)); len(numbers) >= limit {
		next = from
		if limit > 0 {
			next = numbers[limit-1]
		}
		maps.DeleteFunc(changes.Tags, func(_, number uint64) bool { return limit == 0 || number > next })
	}
	return changes, next, r.called("read%s", map[bool]string{true: " with commands"}[len(along) > 0])
}

// tagTest is the state of a process that has synced once, after the invalidation of another tag.
type tagTest struct {
	*Tags
	t   *testing.T
	bus *busBackend
	set *remoteTags
}

// The hashes of tags. They have different generations.
const (
	tagA, tagB, tagC = 1 << 40, 2 << 40, 3 << 40
)

func withTags(t *testing.T, bus store.BusState, test func(g tagTest)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		clock := servertime.NewClock()
		backend := &busBackend{Memory: store.Memory{Clock: clock}, state: bus}
		rt := &pending.Runtime{
			Clock: clock, Redis: transport.New(nil, time.Second), Sends: new(group.Group), Retries: new(group.Group),
			Closing: t.Context().Done(), RetryInterval: time.Hour,
		}
		g := tagTest{Tags: NewTags(backend, rt, "tags"), t: t, bus: backend}
		g.set = &remoteTags{TagSet: g.Set}
		g.Set = g.set
		g.Use()
		g.elsewhere(tagC)
		g.wantSync(true, "read")
		test(g)
	})
}

// elsewhere invalidates tags in another process, and returns its message.
func (g tagTest) elsewhere(hashes ...uint64) []string {
	members := store.TagMembers(hashes)
	changes, _ := g.set.TagSet.Invalidate(g.t.Context(), nil, 0, members)
	return append(members, fmt.Sprintf("%016d%016d", changes.Number, changes.Floor))
}

// backlog makes more invalidations elsewhere than one command reads.
func (g tagTest) backlog() {
	for i := range uint64(syncPage + 1) {
		g.elsewhere(i)
	}
}

func (g tagTest) invalidate(hashes ...uint64) error {
	return g.Pending.Submit(g.t.Context(), store.TagMembers(hashes))[0]
}

// load returns the tags of a value whose load begins now.
func (g tagTest) load(hashes ...uint64) *Tagged {
	g.t.Helper()
	tags := g.Track(hashes, g.stamp())
	g.want(Valid, tags) // a later check must not reuse this result
	return tags
}

func (g tagTest) want(verdict Verdict, values ...*Tagged) {
	g.t.Helper()
	for i, v := range values {
		if got := v.Check(); got != verdict {
			g.t.Errorf("value %d has the verdict %d, want %d", i, got, verdict)
		}
	}
}

func (g tagTest) wantCalls(calls ...string) {
	g.t.Helper()
	if !slices.Equal(g.set.calls, calls) {
		g.t.Errorf("calls %q, want %q", g.set.calls, calls)
	}
	g.set.calls = nil
}

func (g tagTest) wantSync(ok bool, calls ...string) {
	g.t.Helper()
	if got := g.Sync(g.t.Context()); got != ok {
		g.t.Errorf("Sync reports %t", got)
	}
	g.wantCalls(calls...)
}

func TestTags_InvalidationAffectsEarlierLoadsWithTheTag(t *testing.T) {
	for name, invalidate := range map[string]func(g tagTest, hashes ...uint64){
		"here":        func(g tagTest, hashes ...uint64) { g.invalidate(hashes...) },
		"unpublished": func(g tagTest, hashes ...uint64) { g.set.err = store.ErrUnpublished; g.invalidate(hashes...) },
		"unconfirmed": func(g tagTest, hashes ...uint64) { g.set.err = io.EOF; g.invalidate(hashes...) },
		"by message":  func(g tagTest, hashes ...uint64) { g.Receive(g.elsewhere(hashes...)) },
		"by poll":     func(g tagTest, hashes ...uint64) { g.elsewhere(hashes...); g.Poll(g.t.Context()) },
	} {
		t.Run(name, func(t *testing.T) {
			withTags(t, store.BusLive, func(g tagTest) {
				a, both, b := g.load(tagA), g.load(tagB, tagA), g.load(tagB)
				sequence := g.Pending.Sequence()
				invalidate(g, tagA)
				g.want(Invalid, a, both)
				g.want(Valid, b)
				if g.Pending.Sequence() == sequence {
					g.t.Error("callers that join a flight would not notice")
				}

				later := g.load(tagA)
				invalidate(g)
				g.want(Invalid, b, later)
				g.load(tagB)
			})
		})
	}
}

func TestTags_RepeatedMessageChangesNothing(t *testing.T) {
	withTags(t, store.BusLive, func(g tagTest) {
		first, second := g.elsewhere(tagA), g.elsewhere(tagA, tagB)
		between := g.Track([]uint64{tagA}, TagStamp{Number: g.stamp().Number + 1})
		g.Receive(second)
		before := g.stamp()
		g.Receive(first)
		g.Receive(second)
		g.want(Invalid, between)
		if g.stamp() != before || g.Received.Load() != 5 {
			g.t.Errorf("the stamp went from %v to %v, with %d tags received", before, g.stamp(), g.Received.Load())
		}

		g.Receive(g.elsewhere())
		if len(g.recent) != 0 {
			g.t.Errorf("still has %v below the floor", g.recent)
		}
	})
}

// All tags are in one Redis key, so concurrent invalidations can share a command in a cluster too.
func TestTags_QueueIsForOneNode(t *testing.T) {
	withTags(t, store.BusLive, func(g tagTest) {
		if !g.Pending.OneNode {
			g.t.Error("each invalidation would be sent alone")
		}
	})
}

func TestTags_ClientWithoutTagsIgnoresThem(t *testing.T) {
	withTags(t, store.BusLive, func(g tagTest) {
		g.used.Store(false)
		g.Receive(g.elsewhere(tagA))
		if !g.Poll(g.t.Context()) || g.Received.Load() != 0 {
			g.t.Errorf("%d tags were received", g.Received.Load())
		}
		g.wantCalls()
	})
}

func TestSync_WithALiveBusReadsOnlyAfterAGap(t *testing.T) {
	withTags(t, store.BusLive, func(g tagTest) {
		time.Sleep(time.Hour)
		g.wantSync(true)
		for _, gap := range []func(){g.NoteGap, func() { g.Receive([]string{"malformed"}) }} {
			gap()
			g.set.err = io.EOF
			g.wantSync(false, "read")
			g.set.err = nil
			g.set.meanwhile = g.NoteGap // the reply may predate this one
			g.wantSync(true, "read")
			g.wantSync(true, "read")
			g.wantSync(true)
		}
	})
}

func TestSync_WithoutALiveBusIsTrustedBriefly(t *testing.T) {
	for _, bus := range []store.BusState{store.BusDown, store.BusDisabled} {
		withTags(t, bus, func(g tagTest) {
			time.Sleep(syncTrust - 1)
			g.wantSync(true)
			time.Sleep(time.Nanosecond)
			g.wantSync(true, "read")
		})
	}
}

func TestSync_EndsWithItsContext(t *testing.T) {
	withTags(t, store.BusLive, func(g tagTest) {
		ctx, cancel := context.WithTimeout(g.t.Context(), time.Millisecond)
		defer cancel()
		g.set.meanwhile = func() { time.Sleep(time.Second) }
		if g.Poll(ctx) {
			g.t.Error("a poll without a reply has succeeded")
		}
		time.Sleep(time.Second)
	})
}

// Reads wait for a sync that follows a gap, so it skips a backlog. A routine one reads all of it.
func TestCatchUp_ReadsABacklogOnlyIfNoReadWaits(t *testing.T) {
	for name, test := range map[string]struct {
		bus     store.BusState
		pause   time.Duration
		gap     bool
		routine bool
	}{
		"following":       {store.BusLive, time.Hour, false, true},
		"after a gap":     {store.BusLive, 0, true, false},
		"the bus is down": {store.BusDown, 0, false, false},
		"polling":         {store.BusDisabled, routineSync - 1, false, true},
		"after a pause":   {store.BusDisabled, routineSync, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			withTags(t, test.bus, func(g tagTest) {
				value := g.load(tagA)
				g.backlog()
				time.Sleep(test.pause)
				if test.gap {
					g.NoteGap()
				}
				if err := g.CatchUp(g.t.Context(), new(transport.Command)); err != nil {
					g.t.Fatal(err)
				}
				if test.routine {
					g.wantCalls("read with commands", "read")
					g.want(Valid, value)
				} else {
					g.wantCalls("read with commands")
					g.want(Unknown, value)
				}

				later := g.load(tagA)
				g.Poll(g.t.Context()) // continues where that has ended
				g.wantCalls("read")
				g.want(Valid, later)
			})
		})
	}
}

// skipBacklog moves the horizon past invalidations of some tags.
func (g tagTest) skipBacklog(hashes ...uint64) {
	g.backlog()
	g.elsewhere(hashes...)
	g.NoteGap()
	g.Poll(g.t.Context())
	g.set.calls = nil
}

// resolve returns the tags of an entry from the store, after their lookup.
func (g tagTest) resolve(number uint64, hashes ...uint64) *Tagged {
	g.Resolve(g.t.Context(), []OldEntry{{Hashes: hashes, Number: &number}})
	return g.Track(hashes, TagStamp{Number: number})
}

func TestResolve_LooksUpEachTagOncePerHorizon(t *testing.T) {
	withTags(t, store.BusLive, func(g tagTest) {
		g.invalidate()
		old := g.stamp().Number
		g.skipBacklog(tagA)
		if !g.NeedsLookup(old) || g.NeedsLookup(old-1) || g.NeedsLookup(g.stamp().Number) {
			g.t.Errorf("numbers from %d to before %d must need a lookup", g.floor, g.horizon)
		}

		g.set.err = io.EOF
		g.want(Unknown, g.resolve(old, tagB))
		g.set.err = nil
		g.want(Invalid, g.resolve(old, tagB, tagA, tagB))
		g.want(Valid, g.resolve(old, tagB))
		g.wantCalls("look up 1", "look up 2")

		g.skipBacklog(tagB)
		g.want(Invalid, g.resolve(old, tagB))
		g.wantCalls("look up 1")
	})
}

func TestResolve_DistrustsAReplyFromBeforeTheHorizonMoved(t *testing.T) {
	withTags(t, store.BusLive, func(g tagTest) {
		old := g.stamp().Number
		g.skipBacklog(tagB)
		g.set.meanwhile = func() { g.skipBacklog(tagA) }
		g.want(Unknown, g.resolve(old, tagA))
		g.want(Invalid, g.resolve(old, tagA))
	})
}

// A new number would also invalidate the values that were stored since.
func TestReplay_SkipsTheInvalidationsThatRedisStillHas(t *testing.T) {
	withTags(t, store.BusLive, func(g tagTest) {
		g.invalidate()
		floor := g.stamp().Number
		g.invalidate(tagA)
		kept := floor + 1
		g.set.calls = nil
		send := func(cutoffs []store.Cutoff, hashes ...uint64) ([]store.Outcome, store.Outcome) {
			return g.Send(g.t.Context(), nil, store.TagMembers(hashes), cutoffs)
		}

		perKey, _ := send([]store.Cutoff{{Extent: store.UpToNumber(kept)}, {Extent: store.UpToNumber(floor)}}, tagA, tagB)
		g.wantCalls("look up 2")
		if want := []store.Outcome{{}, {}}; !slices.Equal(perKey, want) {
			g.t.Errorf("got %v, want %v", perKey, want)
		}

		perKey, _ = send([]store.Cutoff{{Extent: store.UpToNumber(kept)}, {Extent: store.UpToNumber(kept)}, {}}, tagA, tagB, tagC)
		g.wantCalls("look up 3", "invalidate 2")
		again := store.Outcome{Removal: store.Removal{Extent: store.UpToNumber(kept + 1)}}
		if want := []store.Outcome{{}, again, again}; !slices.Equal(perKey, want) {
			g.t.Errorf("got %v, want %v", perKey, want)
		}

		if _, all := send([]store.Cutoff{{Extent: store.UpToNumber(floor)}}); all != (store.Outcome{}) {
			g.t.Errorf("got %v for all tags", all)
		}
		send([]store.Cutoff{{Extent: store.UpToNumber(floor + 1)}})
		g.wantCalls("look up 0", "look up 0", "invalidate 0")

		g.set.err = io.EOF
		if _, all := send([]store.Cutoff{{Extent: store.UpToNumber(1)}}, tagA); !errors.Is(all.Err, io.EOF) {
			g.t.Errorf("got %v without Redis", all)
		}
	})
}

func TestReplay_IncludesReceivedTagsButSparesLaterValues(t *testing.T) {
	withTags(t, store.BusLive, func(g tagTest) {
		g.Receive(g.elsewhere(tagA))
		g.Pending.Replay(0)
		if g.Pending.Len() != 1 || !g.Pending.Has(store.TagMember(tagA)) {
			g.t.Errorf("%d tags are replayed", g.Pending.Len())
		}
		g.want(Valid, g.Track([]uint64{tagA}, TagStamp{Number: g.stamp().Number}))

		g.Receive(g.elsewhere())
		g.Pending.Replay(0)
		if !g.Pending.Has("") {
			g.t.Error("the invalidation of all tags is not replayed")
		}
	})
}

func TestScope_HasTheStateOfItsTags(t *testing.T) {
	withTags(t, store.BusLive, func(g tagTest) {
		scope := NewScope(g.bus, g.clock, new(local.Generations), g.Tags, 0)
		scope.Epochs.Store = &epochStore{epoch: 10}
		g.elsewhere(tagA)
		fetched, _ := scope.Fetch(g.t.Context(), true)
		taken, _ := scope.Snapshot(0)
		if fetched.Tags.Number != 2 || fetched.Tags != taken.Tags || !fetched.TagsSynced {
			g.t.Errorf("fetched %+v, and then %+v", fetched, taken)
		}

		g.NoteGap()
		g.set.err = io.EOF
		if fetched, epoch := scope.Fetch(g.t.Context(), false); fetched.TagsSynced || epoch != 10 {
			g.t.Errorf("without the tag set, fetched %+v and %d", fetched, epoch)
		}
	})
}
