package simulation

import (
	"maps"
	"reflect"
	"slices"
	"sync"
	"testing"

	"github.com/go-nearside/nearside/cache"
)

// pair is a feature and a fault that occur in the same scenario.
type pair struct{ feature, fault string }

// features returns the options and caches of a scenario.
func (s *scenario) features() (names []string) {
	c := &s.config
	for field, value := range reflect.ValueOf(*c).Fields() {
		if value.Kind() == reflect.Bool && value.Bool() {
			names = append(names, field.Name)
		}
	}
	for _, name := range c.Caches {
		names = append(names, "cache "+string(name))
	}
	for name, used := range map[string]bool{
		"authoritative conditional writes": c.Authoritative && c.Conditional,
		"GrantsAccess":                     c.Access == cache.GrantsAccess,
		"DeniesAccess":                     c.Access == cache.DeniesAccess,
		"no bus":                           c.Heartbeat == cache.Off && !c.OpenLocal,
		"LocalOnly":                        c.LocalOnly != "",
		"a lossy codec":                    c.Lossy,
		"two structures":                   c.TwoStructures,
		"ReplicaLag":                       c.Replica != "",
		"StaleTTL":                         c.Policy.StaleTTL > 0,
		"RefreshAfter":                     c.Policy.RefreshAfter > 0,
		"HashKeys":                         c.Policy.HashKeys,
		"AuditRate":                        c.Policy.AuditRate > 0,
	} {
		if used {
			names = append(names, name)
		}
	}
	return names
}

// faultKinds returns the faults of a scenario, including the ways in which a server comes back.
func (s *scenario) faultKinds() map[string]bool {
	kinds := map[string]bool{}
	emptiedAt := -everything
	for _, f := range s.steps {
		if f.loss == everything {
			emptiedAt = f.at
		}
		for name, occurs := range map[string]bool{
			string(f.action):         f.isFault(),
			"empty server":           f.loss == everything,
			"long outage":            f.affectsServer() && f.duration >= longTime,
			"old snapshot":           f.wentBack() && f.loss >= longTime,
			"empty before a restore": f.wentBack() && f.at-f.loss < emptiedAt,
			"another clock":          f.skew != 0,
		} {
			if occurs {
				kinds[name] = true
			}
		}
	}
	return kinds
}

func (s *scenario) pairs() (all []pair) {
	faults := s.faultKinds()
	for _, feature := range s.features() {
		for fault := range faults {
			all = append(all, pair{feature, fault})
		}
	}
	return all
}

// candidateSeeds is the number of seeds from which the default ones are chosen.
const candidateSeeds = 4000

// defaultSeeds returns a few seeds that cover every pair of the candidates. It chooses greedily, so it follows any change
// of the generator.
var defaultSeeds = sync.OnceValues(func() (seeds []uint64, covered map[pair]bool) {
	candidates := make([][]pair, candidateSeeds)
	for i := range candidates {
		s := generate(uint64(i + 1))
		candidates[i] = s.pairs()
	}

	covered = map[pair]bool{}
	for {
		best := 0
		for i := range candidates {
			candidates[i] = slices.DeleteFunc(candidates[i], func(p pair) bool { return covered[p] })
			if len(candidates[i]) > len(candidates[best]) {
				best = i
			}
		}
		if len(candidates[best]) == 0 {
			return seeds, covered
		}
		seeds = append(seeds, uint64(best+1))
		for _, p := range candidates[best] {
			covered[p] = true
		}
	}
})

func TestDefaultSeeds_CoverEveryPairOfAFeatureAndAFault(t *testing.T) {
	seeds, covered := defaultSeeds()
	features, faults := map[string]bool{}, map[string]bool{}
	for p := range covered {
		features[p.feature], faults[p.fault] = true, true
	}
	for feature := range features {
		for fault := range faults {
			needsRedis := fault != string(slowQueries) && fault != string(failingQuery)
			if !covered[pair{feature, fault}] && !(feature == "OpenLocal" && needsRedis) {
				t.Errorf("no seed combines %s with %s", feature, fault)
			}
		}
	}
	t.Logf("%d seeds cover %d features with these faults: %q", len(seeds), len(features), slices.Sorted(maps.Keys(faults)))
}
