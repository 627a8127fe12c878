package store

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

// withEachFillScript calls a test with a function that uses fill.lua, and then with one that uses fill_timed.lua.
func withEachFillScript(s *testStore, test func(fill func(*Request, func(*Fill)) *Fill)) {
	test(func(under *Request, change func(*Fill)) *Fill {
		s.knowExactTime()
		return s.fillWith(under, change)
	})
	test(func(under *Request, change func(*Fill)) *Fill {
		s.redis.Clock.Forget()
		return s.fillWith(under, change)
	})
}

// knowExactTime pretends that the server's time was read without any delay.
func (t *testStore) knowExactTime() {
	server := t.now()
	t.redis.Clock.Forget()
	now := t.redis.Clock.Now().Add(time.Hour) // so that a stall of the machine does not age it
	t.redis.Clock.Observe(server+hour, now, now)
}

func TestFill_StoresEveryFieldInEachFormat(t *testing.T) {
	inEachFormat(t, func(t *testing.T, in format) {
		s := newTestStore(t, func(c *Settings) { c.Tagged = true }).write(in)
		withEachFillScript(s, func(fill func(*Request, func(*Fill)) *Fill) {
			s.lose("k")
			lease := s.ask(LeaseToWrite, "k")
			lease.Granted.At += 5 * hour // an estimate may be ahead
			sent := fill(lease, func(f *Fill) {
				f.Version, f.TagNumber, f.Nil = 5, 6, in == formatCompact
				f.TTL, f.Stale, f.Expires = 3*time.Hour, time.Hour, servertime.Client(2*time.Hour)
			})
			equal(t, "the error", sent.Err, nil)
			s.counted("the fill", counts{"Fills": 1})

			found, now := s.is(s.read("k"), StateFound, "the value"), s.now()
			payload, hasValue, _ := found.Payload()
			equal(t, "it is nil", !hasValue, sent.Nil)
			equal(t, "its digest", found.Digest(payload), sent.Digest(false))
			equal(t, "its version and tag number", [2]uint64{found.Version(), *found.TagNumber()}, [2]uint64{5, 6})
			equal(t, "it counts as written", found.frame.Written(), true)
			near(t, "its write", micros(found.frame.LoadedAt-now), 0)
			near(t, "its TTL", found.TTL(), 2*time.Hour)
			near(t, "the end of its stale period", micros(found.frame.Expires-now), 3*time.Hour)
			near(t, "the TTL of its key", s.ttl("k"), 3*time.Hour)
		})
	})
}

// A compact entry stores its freshness relative to the start of its load.
func TestFill_SlowLoadDoesNotShortenTheTTL(t *testing.T) {
	s := newTestStore(t, nil)
	withEachFillScript(s, func(fill func(*Request, func(*Fill)) *Fill) {
		s.lose("k")
		lease := s.ask(LeaseToRead, "k")
		lease.Granted.At -= hour / 2
		fill(lease, func(*Fill) {})
		found := s.read("k")
		near(t, "the TTL", found.TTL(), time.Hour)
	})
}

func TestFill_DependenciesNeedTheCompactFormat(t *testing.T) {
	s := newTestStore(t, nil).write(formatLong)
	s.fillWith(s.ask(LeaseToRead, "k"), func(f *Fill) { f.Dependencies = "list" })
	equal(t, "the list", s.read("k").Dependencies(), "list")
}

func TestFill_ComparesVersionsByteByByte(t *testing.T) {
	inEachFormat(t, func(t *testing.T, in format) {
		s := newTestStore(t, nil).write(in)
		withEachFillScript(s, func(fill func(*Request, func(*Fill)) *Fill) {
			s.lose("k")
			for _, step := range []struct {
				version, replaces uint64
				want              error
			}{{0x0205, 0, nil}, {0x0204, 0, ErrOlder}, {0x01ff, 0, ErrOlder}, {0x0205, 0, nil}, {0x0300, 0, nil}, {0x0100, 0x0300, nil}, {0, 0, nil}} {
				got := fill(s.ask(LeaseToWrite, "k"), func(f *Fill) { f.Version, f.Replaces = step.version, step.replaces })
				equal(t, fmt.Sprintf("version %x", step.version), got.Err, step.want)
				equal(t, "it is stored", s.stored("k").Version == step.version, step.want == nil)
			}
			s.counted("the fills", counts{"Fills": 5, "OldVersions": 2})
		})
	})
}

func TestFill_PublishesWritesAlwaysAndLoadsForWaiters(t *testing.T) {
	s := newTestStore(t, longLeases)
	messages := s.listen()
	withEachFillScript(s, func(fill func(*Request, func(*Fill)) *Fill) {
		for _, test := range []struct {
			mode          LeaseMode
			awaited, lost bool
			want          string
		}{
			{mode: LeaseToRead},
			{mode: LeaseToRead, awaited: true, want: "wake k"},
			{mode: LeaseToRead, awaited: true, lost: true},
			{mode: LeaseToWrite, want: "keys k"},
			{mode: LeaseToWrite, lost: true, want: "keys k"}, // the message has a sequence number
		} {
			s.lose("k")
			lease := s.ask(test.mode, "k")
			if test.awaited {
				s.ask(LeaseToRead, "k")
			}
			if test.lost {
				s.lose("k")
			}
			equal(t, "the lease was lost", fill(lease, func(*Fill) {}).Err == ErrLeaseLost, test.lost)
			equal(t, fmt.Sprintf("%+v", test), messages(), test.want)
		}
	})
}

func TestFill_BatchWakesItsWaitersWithOneMessage(t *testing.T) {
	s := newTestStore(t, longLeases)
	messages := s.listen()
	fillAll := func(mode LeaseMode, clock func()) string {
		var fills []*Fill
		for _, key := range []string{"a", "b", "alone"} {
			s.lose(key)
			fills = append(fills, fillOf(s.ask(mode, key)))
			if key != "alone" {
				s.ask(LeaseToRead, key)
			}
		}
		clock()
		s.commands()
		s.Fill(t.Context(), fills, func(int, int) {})
		return messages()
	}

	equal(t, "loads", fillAll(LeaseToRead, s.knowExactTime), "wake a b")
	equal(t, "loads without the time", fillAll(LeaseToRead, s.redis.Clock.Forget), "wake a, wake b")
	equal(t, "writes", fillAll(LeaseToWrite, s.knowExactTime), "keys a, keys b, keys alone")

	s.fail("publish", errReply)
	fillAll(LeaseToRead, s.knowExactTime)
	equal(t, "errors", s.errors(), "publish")

	s.redis.Topology = &transport.Topology{Clustered: true} // its nodes have different clocks
	equal(t, "loads in a cluster", fillAll(LeaseToRead, s.knowExactTime), "wake a, wake b")

	s.redis.Topology, s.redis.Bus = new(transport.Topology), nil
	s.commands()
	s.publisher.wake(t.Context(), s.physical("a"))
	equal(t, "commands without a bus", s.commands(), "")
}

func TestFill_OverlappingWriteNeverReplacesALaterOne(t *testing.T) {
	for _, in := range []format{formatCompact, formatLong} {
		s := newTestStore(t, longLeases).write(in)
		overlapping := func(under *Request, text string) error {
			return s.fillWith(under, func(f *Fill) { f.Payload, f.Overlap = []byte(text), time.Hour }).Err
		}
		// begin returns the lease of a write of an absent key.
		begin := func() *Request {
			s.lose("k")
			return s.ask(LeaseToWrite, "k")
		}

		first, second := begin(), s.ask(LeaseToWrite, "k")
		equal(t, "under a later lease", overlapping(first, "first"), nil)
		equal(t, "that lease stays", s.stored("k").Lease, second.Granted.Token)
		equal(t, "the value", s.read("k").frame.Payload, "first"+s.padding)
		equal(t, "the later write", overlapping(second, "second"), nil)
		s.counted("both", counts{"Fills": 2})
		equal(t, "a late duplicate", overlapping(first, "first"), ErrSuperseded)
		s.counted("the duplicate", counts{"FillsRefused": 1})

		first = begin()
		begin()
		equal(t, "after a delete and another lease", overlapping(first, "first"), ErrLeaseLost)

		first = begin()
		s.put("k", leasedUntil(LeaseToRead, hour))
		equal(t, "under a reader's lease", overlapping(first, "first"), ErrLeaseLost)

		first = begin()
		s.put("k", leasedUntil(LeaseToWrite, hour), func(f *frame.Frame) { f.LoadedAt -= 5 * hour })
		first.Granted.At -= 2 * hour
		equal(t, "after its time", overlapping(first, "first"), ErrLeaseLost)
	}
}

func TestFill_FailedRoundTripFailsOnlyTheUnsentFills(t *testing.T) {
	s := newTestStore(t, longLeases)
	lease := s.ask(LeaseToRead, "k")
	fills := make([]*Fill, 2*transport.MaxBatch)
	for i := range fills {
		fills[i] = fillOf(lease)
	}

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var reports []string
	s.Fill(ctx, fills, func(from, to int) {
		cancel()
		reports = append(reports, fmt.Sprint(from, "-", to))
	})
	equal(t, "the reports", strings.Join(reports, " "), fmt.Sprintf("0-%d %[1]d-%d", transport.MaxBatch, len(fills)))
	equal(t, "the first and the last error", [2]error{fills[0].Err, fills[len(fills)-1].Err}, [2]error{nil, context.Canceled})
}
