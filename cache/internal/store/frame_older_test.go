package store

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/internal/servertime"
)

func TestObserveWriter_RecordsWhenAnOlderReleaseWasLastSeen(t *testing.T) {
	const second = 1_000_000
	now := servertime.Reading{Known: true, Earliest: 2_000_000_000 * second, Latest: 2_000_000_000 * second}
	const stamp = 1_900_000_000
	type evidence struct{ older, first servertime.Server }

	for name, test := range map[string]struct {
		frame Frame
		want  evidence
	}{
		"its value":               {Frame{LoadedAt: 5}, evidence{older: now.Latest}},
		"the first release's":     {Frame{LoadedAt: 5, original: true, short: true}, evidence{now.Latest, 5}},
		"its lease":               {Frame{Kind: KindLease, original: true, short: true}, evidence{now.Latest, now.Latest}},
		"a stamp":                 {Frame{leaseExpiry: stamp}, evidence{older: stamp * second}},
		"one from the future":     {Frame{leaseExpiry: 2 * stamp}, evidence{older: now.Latest}},
		"one in a short header":   {Frame{leaseExpiry: stamp, short: true}, evidence{stamp * second, stamp * second}},
		"a short one without any": {Frame{LoadedAt: 5, leaseExpiry: noOlderRelease, short: true}, evidence{}},
		"the expiry of its lease": {Frame{LoadedAt: 5, leaseExpiry: now.Latest, Lease: Token{1}, short: true}, evidence{}},
	} {
		var r Redis
		r.observeWriter(&test.frame, now)
		equal(t, name, evidence{r.olderRelease.Load(), r.firstRelease.Load()}, test.want)
	}
}

func TestStamp_PassesOnTheLatestEvidence(t *testing.T) {
	var r Redis
	r.firstRelease.raise(5e6)
	r.olderRelease.raise(9e6)
	r.olderRelease.raise(7e6)
	equal(t, "the stamps of a short and a long header", [2]servertime.Server{r.stamp(&Frame{short: true}), r.stamp(new(Frame))}, [2]servertime.Server{5, 9})
}

func TestWritesCompact_WaitsAnHourForEvidence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &redisStore{redis: &Redis{Clock: servertime.NewClock()}}
		equal(t, "at the start", s.writesCompact(false), false)
		time.Sleep(awaitEvidence)
		equal(t, "an hour later", s.writesCompact(false), true)
		s.redis.olderRelease.raise(1)
		equal(t, "with evidence of an unknown age", s.writesCompact(false), false)
	})
}
