package store

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/go-nearside/nearside/internal/transport"
)

// testTags is the tag set of a store.
type testTags struct {
	TagSet
	s   *testStore
	key string
}

func (t *testStore) tags(keep int) testTags {
	return testTags{t.redis.NewTagSet(t.Prefix+"tags", keep), t, t.Prefix + "tags"}
}

func (g testTags) invalidate(seen uint64, hashes ...uint64) TagChanges {
	g.s.t.Helper()
	changes, err := g.Invalidate(g.s.t.Context(), g.s.redis.Write.Do, seen, TagMembers(hashes))
	equal(g.s.t, "the error", err, nil)
	return changes
}

func (g testTags) lookup(seen uint64, hashes ...uint64) TagChanges {
	g.s.t.Helper()
	changes, err := g.Lookup(g.s.t.Context(), seen, hashes)
	equal(g.s.t, "the error", err, nil)
	return changes
}

func TestTags_NumbersNeverFallBelowWhatACallerHasSeen(t *testing.T) {
	s := newTestStore(t, nil)
	g := s.tags(16)
	first := g.invalidate(0, 1)
	equal(t, "the number for a caller that has seen more", g.lookup(future).Number, future)
	equal(t, "the number for the next caller", g.lookup(0).Number, future)
	equal(t, "the floor", g.lookup(0).Floor, first.Floor)
	equal(t, "the next invalidation", g.invalidate(0, 1).Number, future+1)
	equal(t, "that of a caller that has seen more", g.invalidate(future+5, 1).Number, future+6)

	for name, damage := range map[string]func(){
		"a list":        func() { s.putList(g.key) },
		"no floor":      func() { s.server.Admin().ZRem(t.Context(), g.key, "floor") },
		"an absent set": func() { s.server.Admin().Del(t.Context(), g.key) },
	} {
		g.invalidate(0, 1)
		damage()
		found := g.lookup(future+100, 1)
		equal(t, name+": the floor", found.Floor, future+101)
		equal(t, name+": old tags", len(found.Tags), 0)
		equal(t, name+": the floor for the next caller", g.lookup(0).Floor, future+101)
	}
}

func TestTags_InvalidatingAllEmptiesTheSet(t *testing.T) {
	conform(t, func(t *testing.T, s *subject) {
		set := s.backend.NewTagSet(s.prefix+"tags", 16)
		set.Invalidate(s.ctx, s.send, 0, TagMembers([]uint64{1}))
		all, _ := set.Invalidate(s.ctx, s.send, 0, nil)
		found, _ := set.Lookup(s.ctx, 0, []uint64{1})
		equal(t, "tags", len(found.Tags), 0)
		equal(t, "the floor", found.Floor, all.Number)

		_, until := set.LagEnds(s.ctx, 0, nil, 1, s.clock.Now().Add(testLag))
		equal(t, "the marker for a much later load", until, 0)
	})
}

func TestTags_FloorSurvivesTrimming(t *testing.T) {
	g := newTestStore(t, nil).tags(16)
	var last TagChanges
	for hash := range uint64(17) {
		last = g.invalidate(0, hash)
	}
	found := g.lookup(0, 16)
	equal(t, "the floor", found.Floor, last.Floor)
	equal(t, "the latest tag", found.Tags[16], last.Number)
}

func TestTags_SinceReturnsPages(t *testing.T) {
	g := newTestStore(t, nil).tags(16)
	numbers := []uint64{g.invalidate(0, 1).Number, g.invalidate(0, 2).Number, g.invalidate(0, 3).Number}
	since := func(from uint64, limit int) ([]uint64, uint64) {
		changes, next, err := g.Since(t.Context(), from, 0, limit, nil)
		equal(t, "the error", err, nil)
		equal(t, "the highest number", changes.Number, numbers[2])
		return slices.Sorted(maps.Keys(changes.Tags)), next
	}

	tags, next := since(numbers[0], 2)
	equal(t, "the first page", slices.Equal(tags, []uint64{1, 2}) && next == numbers[1], true)
	tags, next = since(numbers[2], 2)
	equal(t, "the last page", slices.Equal(tags, []uint64{3}) && next == 0, true)
	tags, _ = since(1, 0)
	equal(t, "tags without a limit", len(tags), 0)

	g.s.disconnect()
	_, next, err := g.Since(t.Context(), 1, 0, 0, nil)
	equal(t, "it fails without Redis", err != nil && next == 0 && g.s.errors() != "", true)
}

func TestTags_MessageHasTheNumberAndTheFloor(t *testing.T) {
	s := newTestStore(t, nil)
	messages := s.listen()
	sent := s.tags(16).invalidate(0, 1, 2)
	got, ok := ParseTagChanges(strings.Split(messages(), " ")[1:])
	if !ok || got.Number != sent.Number || got.Floor != sent.Floor || !maps.Equal(got.Tags, sent.Tags) {
		t.Errorf("received %+v, want %+v", got, sent)
	}

	number, text := strings.Repeat("1", digits), strings.Repeat("x", digits)
	for name, keys := range map[string][]string{
		"no keys": nil, "short numbers": {number}, "a bad number": {text + number}, "a bad floor": {number + text}, "a short tag": {"tag", number + number},
	} {
		_, ok := ParseTagChanges(keys)
		equal(t, name, ok, false)
	}
}

func TestTags_FullServerInvalidatesEveryTaggedEntry(t *testing.T) {
	s := newPrivateStore(t)
	g := s.tags(16)
	before := g.invalidate(0, 1)
	s.exhaustMemory()

	changes := g.invalidate(before.Number, 2)
	equal(t, "the floor covers all entries", changes.Floor == changes.Number && changes.Number > before.Number, true)
	equal(t, "the set is left", s.exists("tags"), false)

	s.server.Config(t, "maxmemory", "0")
	g.lookup(0)
	s.exhaustMemory()
	_, err := g.Lookup(t.Context(), future, nil)
	equal(t, "the class of a read that must raise the number", transport.Classify(err), transport.OOM)
	equal(t, "it is counted", s.errors() != "", true)
}
