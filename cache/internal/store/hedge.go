package store

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/transport"
)

// ShareLeases tries to make this process a second holder of leases that were read from other
// processes. Redis elects one waiter per lease for the duration of ttl; the lookups for which this
// process was elected become StateGranted.
//
// Both holders fill under the same token, and the first to finish wins. That is safe because the
// token was in Redis before either load began, and any invalidation removes it.
func (r *Tier) ShareLeases(ctx context.Context, leased []*Lookup, ttl time.Duration) (granted int) {
	transport.InBatches(len(leased), func(from, to int) error {
		commands := make([]*transport.Command, 0, to-from)
		for _, l := range leased[from:to] {
			commands = append(commands, transport.NewCommand(ctx, "set", r.HedgeKey(l.Frame.Lease), "", "nx", "px", transport.Millis(ttl)))
		}
		at := r.link.Clock.Reading()
		if err := r.link.Read.Do(ctx, commands...); err != nil {
			r.link.CountError(err, "set")
			return err
		}
		for i, l := range leased[from:to] {
			switch err := commands[i].Err(); err {
			case nil:
				// The first holder may be dead, so the lease is due for renewal immediately.
				*l = Lookup{State: StateGranted, shared: true, Lease: l.Frame.Lease, At: at.Earliest, Asked: at.Now - int64(r.LeaseTTL)}
				granted++
			case redis.Nil:
			default:
				r.link.CountError(err, "set")
			}
		}
		return nil
	})
	return granted
}
