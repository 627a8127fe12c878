package store

import (
	"maps"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/transport"
)

func TestPeek_AgreesWithSinceOrIsNotSettled(t *testing.T) {
	admin := redistest.Shared(t).Admin()
	manyTags := func(g testTags) {
		for hash := range uint64(40) {
			g.invalidate(0, 100+hash)
		}
	}
	for name, tt := range map[string]struct {
		change  func(g testTags) // after tags 1 and 2 have been invalidated together
		limit   int
		unheard bool // the caller has not seen the newest number
		settled bool
	}{
		"no change":             {func(testTags) {}, 1, false, true},
		"other tags":            {func(g testTags) { g.invalidate(0, 3, 4); g.invalidate(0, 5) }, 9, false, true},
		"just within the limit": {func(g testTags) { g.invalidate(0, 3, 4) }, 3, true, true},
		"more than the limit":   {func(g testTags) { g.invalidate(0, 3, 4) }, 2, true, false},
		"one more":              {func(g testTags) { g.invalidate(0, 3) }, 1, true, false},
		"the same tags again":   {func(g testTags) { g.invalidate(0, 1, 2) }, 9, true, true},
		"all tags":              {func(g testTags) { g.invalidate(0) }, 9, true, true},
		"a trimmed set":         {manyTags, 99, true, true},
		"a raised number":       {func(g testTags) { g.lookup(future) }, 9, true, true},
		"a lost number":         {func(g testTags) { admin.ZRem(t.Context(), g.key, TagMember(1), TagMember(2)) }, 9, true, false},
		"a lost floor":          {func(g testTags) { admin.ZRem(t.Context(), g.key, floorMember) }, 9, true, false},
		"a lost set":            {func(g testTags) { admin.Del(t.Context(), g.key) }, 9, true, false},
		"a new set":             {func(g testTags) { admin.Del(t.Context(), g.key); g.invalidate(0, 3) }, 9, true, true},
		"a list":                {func(g testTags) { g.s.putList(g.key) }, 9, true, false},
		"a foreign score":       {func(g testTags) { admin.ZAdd(t.Context(), g.key, redis.Z{Score: 1e300, Member: "x"}) }, 9, true, false},
	} {
		for _, protocol := range []int{2, 3} {
			t.Run(name, func(t *testing.T) {
				s := newTestStore(t, nil)
				s.redis = newTestRedis(t, s.server.Client(t, func(o *redis.Options) { o.Protocol = protocol }))
				g := s.tags(16)
				synced := g.invalidate(0, 1, 2).Number
				tt.change(g)
				seen := synced
				if !tt.unheard {
					seen = g.lookup(0).Number
				}

				before := admin.Dump(t.Context(), g.key).Val()
				got, settled, err := g.Peek(t.Context(), synced, seen, tt.limit)
				equal(t, "the error", err, nil)
				equal(t, "settled", settled, tt.settled)
				equal(t, "the set is unchanged", admin.Dump(t.Context(), g.key).Val() == before, true)
				if !settled {
					return
				}
				want, _, err := g.Since(t.Context(), synced+1, seen, 99, nil)
				if got.Number != want.Number || got.Floor != want.Floor || !maps.Equal(got.Tags, want.Tags) || err != nil {
					t.Errorf("got %+v, want %+v, %v", got, want, err)
				}
			})
		}
	}
}

func TestPeek_LeavesALostNumberToSince(t *testing.T) {
	g := newTestStore(t, nil).tags(16)
	synced := g.invalidate(0, 1).Number
	_, settled, _ := g.Peek(t.Context(), synced, synced+1, 9)
	equal(t, "settled although the caller has seen more", settled, false)
}

func TestPeek_FailsOnlyWithoutAnAnswer(t *testing.T) {
	s := newTestStore(t, nil)
	synced := s.tags(16).invalidate(0, 1).Number
	peek := func(what string, want error) {
		_, settled, err := s.tags(16).Peek(t.Context(), synced, synced, 1)
		equal(t, what+": settled", settled, false)
		equal(t, what+": the error", err, want)
	}
	for _, command := range []string{"zrange", "zadd"} {
		s.fail(command, errDenied)
		peek(command+" is denied", nil)
	}
	s.fail("zadd", transport.ErrBudget)
	peek("writes are paused", transport.ErrBudget)
	s.disconnect()
	peek("closed", redis.ErrClosed)
	equal(t, "errors", s.errors(), "zadd, zrange")
}

func TestPeek_PausesAfterARefusal(t *testing.T) {
	s := newTestStore(t, nil)
	g := s.tags(16)
	synced := g.invalidate(0, 1).Number
	settled := func() bool {
		_, settled, err := g.Peek(t.Context(), synced, synced, 1)
		equal(t, "the error", err, nil)
		return settled
	}
	s.fail("zadd", transport.ScriptError("OOM injected"))
	before := s.redis.Clock.Now()
	equal(t, "settled by a full server", settled(), false)
	s.tolerate()

	resumes := &g.TagSet.(*redisTags).peekResumes
	refused := resumes.Load().Add(-peekPause)
	equal(t, "the pause begins with the refusal", before <= refused && refused <= s.redis.Clock.Now(), true)
	resumes.Store(resumes.Load().Add(time.Hour))
	equal(t, "settled during the pause", settled(), false)
	resumes.Store(s.redis.Clock.Now())
	equal(t, "settled after it", settled(), true)
}
