//go:build !race

package simulation

import (
	"slices"
	"testing"

	"github.com/go-nearside/nearside/cache"
)

// The simulation is seven times as fast without the race detector, so more fixed seeds run that way.
func TestSimulation_FurtherSeeds(t *testing.T) {
	if testing.Short() {
		t.Skip("takes half a minute")
	}
	simulate(t, consecutiveSeeds(1, 400, 0))
}

func TestAudit_RaisesNoFalseAlarmInAMillionReads_Long(t *testing.T) {
	if testing.Short() {
		t.Skip("takes half a minute")
	}
	auditWithoutAlarms(t, 1_000_000)
}

// Each hit on a value that Redis had throughout the read is turned into a miss, which the checker should then flag. It
// cannot where the value may have expired or been invalidated meanwhile.
func TestChecker_FlagsInjectedLosses_Long(t *testing.T) {
	if testing.Short() {
		t.Skip("takes half a minute")
	}
	type count struct{ injected, flagged int }
	var nearNewServer, elsewhere count
	for seed := uint64(1); seed <= 1000; seed++ {
		s := generate(seed)
		if !slices.Contains(s.config.Caches, values) || s.config.OpenLocal {
			continue
		}
		k := check(runWatched(t, s))
		for _, c := range k.calls {
			tally := &elsewhere
			if k.faultDuring(c.span, func(f *step) bool { return f.is(restart, failover) }) {
				tally = &nearNewServer
			}
			for _, r := range c.results {
				if c.cache != values || r.err != nil || k.heldThroughout(r.key, c.span) != k.originOf(r.value) || c.bypasses() && !s.config.Authoritative {
					continue
				}
				before := len(k.violations)
				k.checkResult(c, result{key: r.key, err: cache.ErrNotCached})
				tally.injected++
				tally.flagged += len(k.violations) - before
			}
		}
	}

	for where, tally := range map[string]count{"near a restart or failover": nearNewServer, "elsewhere": elsewhere} {
		t.Logf("%s: %d of %d flagged", where, tally.flagged, tally.injected)
		if tally.injected < 100 || tally.flagged*100 < tally.injected*80 {
			t.Errorf("%s: want at least 80%% of at least 100", where)
		}
	}
}
