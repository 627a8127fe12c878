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

// noteRenewal records that the epoch has its full TTL.
func (s *redisStore) noteRenewal() { s.renewEpochAt.Store(s.redis.Clock.Now() + int64(EpochRenewal/2)) }

// renewEpoch extends the expiry of an epoch that was just read, in the background and only if that is due.
func (s *redisStore) renewEpoch() {
	due := s.renewEpochAt.Load()
	now := s.redis.Clock.Now()
	if s.Authoritative || now < due {
		return
	}
	const retryAfter = time.Minute
	if !s.renewEpochAt.CompareAndSwap(due, now+int64(retryAfter)) {
		return
	}

	if due != 0 {
		s.copiedEpoch.Store(0) // writing the copies again renews them
	}
	s.redis.Retries.Go(func() {
		ctx := context.Background()
		extend := transport.NewCommand(ctx, "pexpire", s.EpochKey, s.epochTTL(), "gt")
		if err := s.redis.Write.DoAside(ctx, s.redis.Write.Budget(), extend); err == nil {
			s.noteRenewal()
		}
	})
}
