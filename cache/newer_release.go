package cache

import (
	"context"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/transport"
)

// Two releases side by side. An entry of a newer schema, or of a newer format, is never overwritten
// by an older release, which keeps its own entry beside it, at a key that its schema number is part
// of. That entry names the newer one by its fill id and counts only while that very one stands at
// the key itself. So whatever deletes the key, in any release, voids both: no release needs to know
// which others run.
//
//	key            value of the newer release, fill id 7
//	key of beside  value of this release, beside 7
//
// Both releases fill under leases, and load once for all processes. A read of the older one costs a
// second round trip.

// stored is the key in Redis at which the attempt's entry is.
func (c *Cache[K, V]) stored(a *attempt[K, V]) string {
	if a.beside != 0 {
		return c.redis.BesideKey(a.physical)
	}
	return a.physical
}

// readBeside reads the entries beside those of a newer release that a first look has found.
func (c *Cache[K, V]) readBeside(ctx context.Context, asked []*attempt[K, V]) {
	var newer []*attempt[K, V]
	var keys []string
	for _, a := range asked {
		if a.reading.State == store.StateNewer && a.reading.Newer != 0 && a.beside == 0 {
			a.beside = a.reading.Newer
			a.reading = store.Lookup{}
			newer = append(newer, a)
			keys = append(keys, c.stored(a))
		}
	}
	c.redis.Read(ctx, keys, func(i int, came *transport.Read) {
		a := newer[i]
		c.redis.ReadReply(&a.reading, came.Value, came.Err, keys[i], a.Epoch, a.beside)
	})
	c.resolveTags(ctx, newer...)
}
