package store

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/internal/servertime"
)

func TestObserveWriter_RecordsWhenAnOlderReleaseWasLastSeen(t *testing.T) {
	const second = 1_000_000
	now := servertime.Reading{Known: true, Earliest: 2_000_000_000 * second, Latest: 2_000_000_000 * second}
	const signature = 1_900_000_000
	type evidence struct{ older, first servertime.Server }

	for name, test := range map[string]struct {
		frame frame.Frame
		want  evidence
	}{
		"its value":               {frame.Frame{LoadedAt: 5}, evidence{older: now.Latest}},
		"the first release's":     {frame.Frame{LoadedAt: 5, Original: true, Short: true}, evidence{now.Latest, 5}},
		"its lease":               {frame.Frame{Kind: frame.KindLease, Original: true, Short: true}, evidence{now.Latest, now.Latest}},
		"a signature":             {frame.Frame{LeaseExpiry: signature}, evidence{older: signature * second}},
		"one from the future":     {frame.Frame{LeaseExpiry: 2 * signature}, evidence{older: now.Latest}},
		"one in a short header":   {frame.Frame{LeaseExpiry: signature, Short: true}, evidence{signature * second, signature * second}},
		"a short one without any": {frame.Frame{LoadedAt: 5, LeaseExpiry: unnoticed, Short: true}, evidence{}},
		"the expiry of its lease": {frame.Frame{LoadedAt: 5, LeaseExpiry: now.Latest, Lease: frame.Token{1}, Short: true}, evidence{}},
	} {
		var r Redis
		r.observeWriter(&test.frame, now)
		equal(t, name, evidence{r.olderRelease.Load(), r.firstRelease.Load()}, test.want)
	}
}

func signatureFor(r *Redis, f frame.Frame) frame.Signature {
	r.sign(&f)
	return f.Signature()
}

func TestSign_PassesOnTheLatestEvidence(t *testing.T) {
	var r Redis
	r.firstRelease.raise(5e6)
	r.olderRelease.raise(9e6)
	r.olderRelease.raise(7e6)
	equal(t, "the signatures of a short and a long header", [2]frame.Signature{signatureFor(&r, frame.Frame{Short: true}), signatureFor(&r, frame.Frame{})}, [2]frame.Signature{5, 9})
}

func TestWritesCompact_WaitsAnHourForEvidence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &redisStore{epochKeeper: new(epochKeeper), redis: &Redis{Clock: servertime.NewClock()}}
		equal(t, "at the start", s.writesCompact(false), false)
		time.Sleep(awaitEvidence)
		equal(t, "an hour later", s.writesCompact(false), true)
		s.redis.olderRelease.raise(1)
		equal(t, "with evidence of an unknown age", s.writesCompact(false), false)
	})
}
