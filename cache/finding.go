package cache

import (
	"fmt"
	"slices"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/entry"
	"github.com/go-nearside/nearside/internal/transport"
)

// Severity ranks a Finding.
type Severity string

// The severities.
const (
	SeverityError   Severity = "error"   // a guarantee is currently not met
	SeverityWarning Severity = "warning" // a guarantee is at risk, for example when memory runs out
)

// Finding is a problem reported by [Client.Check].
type Finding struct {
	Severity Severity `json:"severity"`
	What     string   `json:"what"`
	Why      string   `json:"why"` // the consequence
	Do       string   `json:"do"`  // the remedy
}

func (f Finding) String() string { return fmt.Sprintf("%s: %s: %s", f.What, f.Why, f.Do) }

func findingOf(r transport.Restriction) Finding {
	if r.Fatal {
		return Finding{SeverityError, r.What, r.Effect, r.Remedy}
	}
	return Finding{SeverityWarning, r.What, r.Effect, r.Remedy}
}

// reportFailureFor is how long Check reports a value that could not be encoded, or a mismatch.
const reportFailureFor = 10 * time.Minute

// findings returns the problems that a cache's codec has with its values.
func (c *core) findings() (found []Finding) {
	warn := func(what, why, do string) { found = append(found, c.warning(what, why, do)) }
	if c.policy.Authoritative && c.client.Local() && c.Tiers.Local.Lost.Load() > 0 {
		warn(fmt.Sprintf("is authoritative, but has evicted %d values", c.Tiers.Local.Lost.Load()), "they are lost", "raise Policy.LocalEntries and LocalBytes")
	}
	if at := c.Counters.UnreadableAt.Load(); at != 0 && c.age(at) < reportFailureFor {
		warn("is authoritative, but has values of another type, codec or Policy.Schema", "reads cannot return them",
			"restore the previous settings, or give the new type a cache with another name")
	}
	return append(found, c.codecFindings()...)
}

// codecFindings returns at most one finding for the values that the codec does not preserve.
func (c *core) codecFindings() []Finding {
	defect := c.Entries.LatestDefect()
	why := "such values stay in the local tier, so each process loads them after every Policy.LocalTTL"
	do := entry.CodecRemedy
	switch {
	case defect.Refused && c.Kind.OnlyCopies:
		why = "writes of such values fail with ErrCodec, and reads do not cache them"
	case defect.Refused:
		why = "every read of such a value calls the loader"
		do = "set Hooks.Clone, or " + do
	case !c.Kind.HasLocal:
		why = "every read of such a value calls the loader"
	}
	if c.unsupported != "" {
		do = "set Hooks.Codec to a codec that supports the type, such as proto.Marshal for protobuf, or set Policy.LocalOnly"
	}

	// A value that stays in the local tier is encoded again only when it is reloaded.
	recent := time.Since(defect.At) < reportFailureFor+max(0, c.policy.LocalTTL)
	switch {
	case c.unsupported != "":
		return []Finding{c.warning(fmt.Sprintf("cannot store %s of %v as JSON", c.unsupported, c.Values.Type), why, do)}
	case recent:
		return []Finding{c.warning(fmt.Sprintf("cannot store a value of type %v: %v", c.Values.Type, defect.Cause), why, do)}
	}
	return nil
}

// contextFindings returns what the contexts of callers have or lack that keeps their calls from being cached.
func (c *core) contextFindings() (found []Finding) {
	if c.LacksReaders() {
		found = append(found, c.warning(base.NoReaders, "every call queries the database", base.NoReadersRemedy))
	}
	for _, use := range c.Lookups.Uses() {
		if time.Since(use.At) < reportFailureFor {
			what, do := base.DescribeUse(use)
			found = append(found, c.warning(what, "such calls query the source", do))
		}
	}
	return found
}

// lossFindings returns the last loss of an authoritative cache.
func (c *core) lossFindings() []Finding {
	loss, ok := c.repair.LatestLoss()
	if !ok {
		return nil
	}
	return []Finding{{SeverityWarning, loss.What, loss.Why, loss.Do}}
}

func (c *core) warning(what, why, do string) Finding {
	return Finding{SeverityWarning, fmt.Sprintf("cache %q %s", c.Name, what), why, do}
}

// memoryRemedy returns the advice for a full Redis.
func memoryRemedy(caches []*core) string {
	if authoritative := authoritativeNames(caches); authoritative != nil {
		return fmt.Sprintf("raise maxmemory or shorten the TTLs; keep maxmemory-policy noeviction, because the caches %q are authoritative", authoritative)
	}
	return transport.OOM.Remedy("cache")
}

func authoritativeNames(caches []*core) (names []string) {
	for _, cache := range caches {
		if cache.policy.Authoritative {
			names = append(names, cache.Name)
		}
	}
	slices.Sort(names)
	return names
}

func tooFar(trip, readBudget time.Duration) Finding {
	return Finding{
		SeverityError, fmt.Sprintf("the round-trip time to Redis is %v, and Config.ReadBudget is %v", trip.Round(time.Millisecond), readBudget),
		"reads time out and fall back to the loaders", fmt.Sprintf("set Config.ReadBudget to at least %v, or use a closer Redis", (3 * trip).Round(10*time.Millisecond)),
	}
}
