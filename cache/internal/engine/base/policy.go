package base

import (
	"time"

	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/internal/retry"
)

// Off disables a setting of Policy.
const Off = -1

// MinTTL is the shortest TTL that Redis supports.
const MinTTL = time.Millisecond

// Policy has the durations and limits of a cache.Policy, with their defaults filled in.
type Policy struct {
	TTL         time.Duration
	LocalTTL    time.Duration
	NegativeTTL time.Duration
	Jitter      float64

	StaleTTL      time.Duration
	StaleLocalTTL time.Duration // how long a stale value is served locally before the loader is retried
	RetryAfter    time.Duration
	RefreshAfter  float64
	FallbackError bool
	FallbackStale bool

	LoadTimeout time.Duration
	SoftTimeout time.Duration
	LeaseTTL    time.Duration
	LeaseWait   time.Duration
	Hedge       bool // LeaseWait has its default
	ReplicaLag  time.Duration

	Budget        *local.Budget // may be nil
	LocalBytes    int64
	LocalEntries  int64
	MaxValueBytes int64
	CompressAbove int64
	Schema        uint16

	WaitReplicas int
	WaitAOF      bool

	AuditRate       float64
	AuditLimit      int64
	AuditDelay      time.Duration
	AuditReportOnly bool
}

// Jittered shortens a TTL by a random fraction of up to Jitter.
func (p *Policy) Jittered(ttl time.Duration) time.Duration {
	if p.Jitter == Off {
		return ttl
	}
	return max(MinTTL, retry.Shorten(ttl, p.Jitter))
}
