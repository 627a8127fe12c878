package store

import (
	"context"
	"time"

	"github.com/go-nearside/nearside/internal/transport"
)

// An epoch expires long after the last entry of its cache, so that an abandoned cache leaves no key. Each process that
// reads it extends that time. An epoch without an expiry never gets one: it belongs to an older release, which does not
// renew it, or to an authoritative cache, whose values release 47e802f would discard along with it.

const (
	// EpochRenewal is the longest time for which a process may use an epoch without reading it again.
	EpochRenewal = 24 * time.Hour
	// epochGrace is how long an epoch outlives the entries that are stored when it is renewed.
	epochGrace = 7 * EpochRenewal
)

// epochTTL returns the TTL of the epoch and its copies in milliseconds, or "" if they do not expire.
func (s *redisStore) epochTTL() string {
	if s.Authoritative {
		return ""
	}
	return transport.Millis(s.LongestLife + epochGrace)
}

// renewEpoch extends the expiry of an epoch that was just read, in the background and only if that is due. That of an
// authoritative cache has an expiry if the cache was not always one.
func (s *redisStore) renewEpoch(epoch uint64) {
	const interval, retryAfter = EpochRenewal / 2, time.Minute
	// An epoch is the time at which it got a TTL of at least the grace. The difference between the clocks is far below that.
	young := time.Since(time.UnixMicro(int64(epoch))).Abs() < interval
	lastsLongEnough := young && s.LongestLife < epochGrace-2*EpochRenewal
	due := s.renewEpochAt.Load()
	now := s.redis.Clock.Now()
	if lastsLongEnough || now < due {
		return
	}
	if !s.renewEpochAt.CompareAndSwap(due, now+int64(retryAfter)) {
		return
	}

	s.copiedEpoch.Store(0) // writing the copies again renews them
	s.redis.Retries.Go(func() {
		ctx := context.Background()
		extend := transport.NewCommand(ctx, "pexpire", s.EpochKey, transport.Millis(s.LongestLife+epochGrace), "gt")
		if err := s.redis.Write.DoAside(ctx, s.redis.Write.Budget(), extend); err == nil {
			s.renewEpochAt.Store(now + int64(interval))
		}
	})
}
