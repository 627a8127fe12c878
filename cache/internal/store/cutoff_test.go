package store

import (
	"strings"
	"testing"

	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/internal/servertime"
)

func TestCutoff_CoversWhatItDeletes(t *testing.T) {
	early, late, aged := Cutoff{Extent: UpToTime(5)}, Cutoff{Extent: UpToTime(9)}, Cutoff{Extent: UpToTime(5), Called: 3}
	equal(t, "a later one", late.Covers(early), true)
	equal(t, "an earlier one", early.Covers(late), false)
	equal(t, "one that lacks the age", late.Covers(aged), false)
	equal(t, "one that spares nothing", Cutoff{}.Covers(aged), true)
	equal(t, "one that spares something", late.Covers(Cutoff{}), false)
}

func TestCutoff_LaterKeepsTheTimesOfOneReplayTogether(t *testing.T) {
	first := Cutoff{Extent: UpToTime(50), Replayed: 1000}
	for name, test := range map[string]struct{ next, want Cutoff }{
		"a later removal":        {Cutoff{Extent: UpToTime(60), Replayed: 2000}, Cutoff{Extent: UpToTime(60), Replayed: 2000}},
		"the same removal":       {Cutoff{Extent: UpToTime(50), Replayed: 2000}, Cutoff{Extent: UpToTime(50), Replayed: 2000}},
		"a clock that is behind": {Cutoff{Extent: UpToTime(40), Replayed: 2000, IDs: "12345678"}, Cutoff{Extent: UpToTime(50), Replayed: 1000, IDs: "12345678"}},
		"a retry":                {Cutoff{Extent: UpToTime(40), Called: 2000}, Cutoff{Extent: UpToTime(50), Called: 2000}},
	} {
		equal(t, name, first.Later(test.next), test.want)
		equal(t, name+", reversed", test.next.Later(first), test.want)
	}
}

func TestCutoff_DatedUsesTheClockOfTheNode(t *testing.T) {
	const now, server = 8000, 100
	for cutoff, want := range map[Cutoff]servertime.Server{
		{Extent: UpToTime(5), Called: 3000}:        95, // a retry takes the later time
		{Extent: UpToTime(99), Called: 3000}:       99,
		{Called: 3000, earliest: 90, latest: 300}:  95,  // the estimate at the call was wide
		{Called: 3000, earliest: 200, latest: 300}: 300, // the clock is now behind it
		{Extent: UpToTime(5), Replayed: 3000}:      5,   // a replay takes the earlier one
		{Extent: UpToTime(99), Replayed: 3000}:     95,
	} {
		dated := cutoff.dated(now, server)
		equal(t, "the time", dated.Extent.Time(), want)
		equal(t, "it is exact", dated.Exact(), true)
	}
}

// Go decides whether a key may be read while its delete is pending, so it must never spare more than the script.
func TestDelete_SparesOnlyWhatItsCutoffAllows(t *testing.T) {
	const none, earlier = "", "earlier"

	s := newTestStore(t, nil)
	now := s.now()
	text := func(changes ...func(*frame.Frame)) string {
		f := s.frame("k", changes...)
		f.LoadedAt = now - hour
		return f.Text()
	}
	cutoffs := []struct {
		name string
		Cutoff
	}{{"none", Cutoff{}}, {"earlier", Cutoff{Extent: UpToTime(now - 2*hour)}}, {"later", Cutoff{Extent: UpToTime(now)}}}

	for name, test := range map[string]struct{ raw, sparedBy string }{
		"a loaded value":          {text(), none},
		"a written value":         {text(asWritten), earlier},
		"a written absence":       {text(asWritten, asNegative), none},
		"a compact loaded value":  {text(asCompact), none},
		"a compact written value": {text(asCompact, asWritten), earlier},
		"a compact absence":       {text(asCompact, asWritten, asNegative), none},
		"a writer's lease":        {text(asLease, leasedUntil(LeaseToWrite, hour)), none},
		"a newer format":          {"\x9fNS5" + strings.Repeat("\x00", 200), none},
		"a short frame":           {text(asWritten)[:90], none},
		"a short compact frame":   {text(asCompact, asWritten)[:compactBytes-1], none},
		"another magic":           {"x" + text(asWritten)[1:], none},
	} {
		var script, inGo []string
		f, err := parseFrame(test.raw)
		for _, cutoff := range cutoffs {
			s.putText("k", test.raw)
			s.mustDelete([]Cutoff{cutoff.Cutoff}, "k")
			if s.exists("k") {
				script = append(script, cutoff.name)
			}
			if err == nil && cutoff.spares(&f) {
				inGo = append(inGo, cutoff.name)
			}
		}
		equal(t, name+", in the script", strings.Join(script, ", "), test.sparedBy)
		equal(t, name+", in Go", strings.Join(inGo, ", "), test.sparedBy)
	}

	s.putList(s.Prefix + "k")
	s.mustDelete([]Cutoff{{Extent: UpToTime(now)}}, "k")
	equal(t, "a list is left", s.exists("k"), false)
}

func TestDelete_AsksForTheTimeOfACutoffThatHasOnlyAnAge(t *testing.T) {
	s := newTestStore(t, nil)
	before := s.now()
	cutoffs := []Cutoff{{Called: s.redis.Clock.Now()}, {Called: s.redis.Clock.Now()}}
	s.put("earlier", asWritten)
	s.put("later", asWritten, asFuture)
	outcomes := s.mustDelete(cutoffs, "earlier", "later")

	equal(t, "the values that are left", [2]bool{s.exists("earlier"), s.exists("later")}, [2]bool{false, true})
	equal(t, "the caller's cutoff is unchanged", cutoffs[0].Exact(), false)
	near(t, "the time for a replay", micros(outcomes[0].Removal.Extent.Time()-before), 0)

	s.put("written", asWritten)
	s.put("loaded")
	s.fail(s.UnusedKey(s.Prefix+"written"), errReply)
	outcomes, _ = s.Delete(t.Context(), s.redis.Write.Do, s.physical("written", "loaded"), cutoffs)
	equal(t, "the result without the time", outcomes[0], Outcome{Err: errReply})
	equal(t, "the values that are then left", [2]bool{s.exists("written"), s.exists("loaded")}, [2]bool{true, false})
}
