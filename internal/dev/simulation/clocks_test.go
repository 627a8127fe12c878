package simulation

import (
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// Few seeds combine a change of the clock with a retry or a replay, so these histories are written out.
func TestSimulation_MeetsGuaranteesWhenTheClockChanges(t *testing.T) {
	const ms, skew = time.Millisecond, 2 * time.Second
	call := func(at time.Duration, process int, a action) step {
		return step{at: at, process: process, action: a, cache: values, keys: []int{0}}
	}
	newServer := func(at, outage, loss, skew time.Duration) step {
		return step{at: at, process: allProcesses, action: failover, duration: outage, loss: loss, skew: skew}
	}
	granting := config{
		Processes: 3, Keys: 2, Caches: []cacheName{values}, Heartbeat: 500 * ms, MaxLoads: 256, Policy: cache.Policy{TTL: time.Minute},
		Authoritative: true, Access: cache.GrantsAccess, MaxDelay: 2 * ms, MaxQuery: 20 * ms, MaxSkew: skew,
	}
	plain := granting // which is never emptied
	plain.Access = ""

	for name, s := range map[string]scenario{
		"a retried logout of a session from a clock that was ahead": {config: granting, steps: []step{
			newServer(500*ms, 10*ms, 0, skew),
			call(5000*ms, 1, set),
			newServer(5100*ms, 10*ms, 0, 0),
			{at: 6400 * ms, process: 0, action: partition, duration: time.Second},
			call(6410*ms, 0, invalidate),
			call(15000*ms, 2, getResult),
		}},
		"a login before the retry of a logout on the same server": {config: granting, steps: []step{
			newServer(500*ms, 10*ms, 0, skew),
			{at: 6400 * ms, process: 0, action: partition, duration: 4 * time.Second},
			call(6410*ms, 0, invalidate),
			call(10000*ms, 1, set),
			call(18000*ms, 2, getResult),
		}},
		"a login before the retry of a logout on the next server": {config: granting, steps: []step{
			{at: 6400 * ms, process: 0, action: partition, duration: 4 * time.Second},
			call(6410*ms, 0, invalidate),
			call(10000*ms, 1, set),
			newServer(10100*ms, 10*ms, 0, skew),
			call(18000*ms, 2, getResult),
		}},
		"a logout on an empty server, before a restore on a clock that is behind": {config: plain, steps: []step{
			newServer(500*ms, 10*ms, 0, skew),
			call(7000*ms, 0, set),
			newServer(8000*ms, 40*ms, everything, skew),
			call(8900*ms, 1, invalidate),
			newServer(9150*ms, 130*ms, 1780*ms, 0),
			call(16000*ms, 0, getResult),
		}},
		"a login on a clock that is behind, before a replay": {config: granting, steps: []step{
			newServer(180*ms, 8*ms, 0, skew),
			call(7460*ms, 0, invalidate),
			newServer(7470*ms, 290*ms, 0, 0),
			{at: 7470*ms + 1, process: 0, action: partition, duration: 2 * time.Second},
			call(8200*ms, 2, set),
			newServer(8400*ms, 93*ms, 10*ms, skew),
			call(15000*ms, 0, getResult),
		}},
	} {
		t.Run(name, func(t *testing.T) {
			for s.seed = range uint64(5) { // which decides the delays
				if f := firstFailure(check(runWatched(t, s)), ""); f != nil {
					t.Fatal(f.describeFailure())
				}
			}
		})
	}
}
