package cache

import (
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
)

// Tier is the source of a result.
type Tier uint8

// The tiers.
const (
	TierLocal  Tier = iota + 1 // this process
	TierRedis                  // Redis
	TierLoader                 // the loader
)

func (t Tier) String() string { return base.Tier(t).String() }

// Why is the reason a result came from its tier.
type Why string

// The reasons.
const (
	WhyHit      Why = "hit"      // cache hit
	WhyMiss     Why = "miss"     // cache miss; the loader ran under a lease
	WhyRedis    Why = "redis"    // Redis failed; the loader ran without a lease, and the value is cached for at most DegradedTTL
	WhyBypassed Why = "bypassed" // like WhyRedis, because a delete of the key is unconfirmed
	WhyWait     Why = "wait"     // another process's load took too long: see Policy.LeaseWait
	WhyWriting  Why = "writing"  // an Update of the key is in progress: the loader ran without a lease, and nothing is stored
	WhySchema   Why = "schema"   // a newer release owns the entry in Redis: as WhyWriting
	WhyDirect   Why = "direct"   // the read had to come from the source, as in the first seconds of a transaction's job: as WhyWriting
	WhyPrivate  Why = "private"  // the loader reads a value of the caller's context: see Client.AllowContextKey; nothing is stored
	WhyShadow   Why = "shadow"   // the cache is in ModeShadow
	WhyOff      Why = "off"      // the cache is in ModeOff

	// Reasons for a stale result, in addition to WhyRedis.
	WhyFailed     Why = "failed"     // the loader failed
	WhyTimeout    Why = "timeout"    // the load exceeded LoadTimeout
	WhyOverloaded Why = "overloaded" // the load was shed
	WhySlow       Why = "slow"       // the load exceeded SoftTimeout and is still running
)

// Result is a value with its source and age.
type Result[V any] struct {
	Value V
	Tier  Tier
	// Age is the time since the value's load started, or 0 if unknown.
	Age time.Duration
	Why Why
	// Stale reports that the value has expired and could not be reloaded; see Policy.StaleTTL.
	Stale bool
}
