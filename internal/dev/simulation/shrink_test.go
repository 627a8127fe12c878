package simulation

import (
	"slices"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// failure is a run with a violation.
type failure struct {
	*checker
	violation
}

// firstFailure returns the earliest violation of a rule, or of any rule if that is empty.
func firstFailure(k *checker, rule string) *failure {
	for _, v := range k.violations {
		if rule == "" || v.rule == rule {
			return &failure{k, v}
		}
	}
	return nil
}

// simplifications turn off one feature each.
var simplifications = []func(*config){
	func(c *config) { c.Versions = false },
	func(c *config) { c.TwoSchemas, c.TwoStructures = false, false },
	func(c *config) { c.TLS = false },
	func(c *config) { c.Anonymous = false },
	func(c *config) { c.Large = false },
	func(c *config) { c.Replica, c.Policy.ReplicaLag = "", 0 },
	func(c *config) { c.Loader = batchLoader },
	func(c *config) { c.MaxLoads = 256 },
	func(c *config) { c.Heartbeat = 500 * time.Millisecond },
	func(c *config) { c.Policy.Fallback = "" },
	func(c *config) { c.Policy.StaleTTL, c.Policy.SoftTimeout, c.Policy.Fallback = 0, 0, "" },
	func(c *config) { c.Policy.RefreshAfter = 0 },
	func(c *config) { c.Policy.LocalTTL, c.Policy.NegativeTTL = 0, 0 },
	func(c *config) { c.Policy.LeaseTTL, c.Policy.LeaseWait = 0, 0 },
	func(c *config) { c.Policy.TTL, c.Policy.Jitter = time.Minute, cache.Off },
}

// shrink removes steps and features for as long as the same rule is violated, using at most the given number of
// runs. It is delta debugging (Zeller and Hildebrandt, IEEE TSE 2002). The remaining steps keep their times, which
// preserves the race; a shrinker that works on the generator's input would move them.
func shrink(t *testing.T, f *failure, runs int) *failure {
	try := func(s scenario) bool {
		if runs--; runs < 0 {
			return false
		}
		smaller := firstFailure(check(runWatched(t, s)), f.rule)
		if smaller != nil {
			f = smaller
		}
		return smaller != nil
	}
	withSteps := func(steps []step) bool { return try(scenario{f.seed, f.config, steps}) }
	withSteps(slices.DeleteFunc(slices.Clone(f.steps), func(s step) bool { return s.at > f.end }))
	removeChunks := func(size int) {
		for from := 0; from < len(f.steps); {
			if !withSteps(slices.Delete(slices.Clone(f.steps), from, min(from+size, len(f.steps)))) {
				from += size
			}
		}
	}
	for size := len(f.steps) / 2; size > 0; size /= 2 {
		removeChunks(size)
	}
	for _, simplify := range simplifications {
		s := f.scenario
		if simplify(&s.config); s.config.String() != f.config.String() {
			try(s)
		}
	}
	for _, name := range slices.Backward(f.config.Caches[1:]) { // transactions and updates use the first
		s := f.scenario
		s.config.Caches = slices.DeleteFunc(slices.Clone(s.config.Caches), func(other cacheName) bool { return other == name })
		s.steps = slices.DeleteFunc(slices.Clone(s.steps), func(s step) bool { return s.cache == name })
		try(s)
	}
	removeChunks(1)
	return f
}
