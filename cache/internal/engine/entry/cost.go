package entry

import (
	"math"
	"reflect"
	"unsafe"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/validity"
	"github.com/go-nearside/nearside/internal/guard"
)

// liveObjectCost is the assumed size of a live object. Measuring it would read memory that other goroutines may be
// changing.
const liveObjectCost = 4 << 10

// Cost returns the size of an entry in the local tier. It must be called before any caller has the value, whose type
// may initialize fields lazily.
func (c *Converter) Cost(item *tiers.Item, row *base.Row, payload []byte) int64 {
	switch {
	case !c.Kind.HasLocal:
		return 0
	case c.Values.Cost != nil && !row.Negative:
		return c.costFromHook(row)
	case row.Negative, row.Decoded():
	case c.Kind.LiveObjects, c.Values.Clone != nil: // the result of that hook may be in use too
		return liveObjectCost + int64(c.overhead(item, row))
	default:
		return c.sizes.Of(c.Values.Of(row), c.overhead(item, row), 0, nil)
	}

	decodeAgain := func() reflect.Value {
		again, err := c.decodePayload(item.Key, payload)
		if err != nil {
			return reflect.Value{}
		}
		return c.Values.Of(again)
	}
	return c.sizes.Of(c.Values.Of(row), c.overhead(item, row), len(payload), decodeAgain)
}

// costFromHook returns the result of Hooks.Cost plus the dependencies. A panic makes the entry too large to keep.
func (c *Converter) costFromHook(row *base.Row) int64 {
	cost := int64(math.MaxInt64)
	guard.Run(func() error {
		cost = max(0, c.Values.Cost(row))
		return nil
	}, func(error) {})
	cost = max(cost, cost+int64(tracking.ListOf(row.Tags).Bytes())) // the sum may overflow

	neverKept := c.Kind.LiveObjects && !c.tiers.Local.Fits(cost)
	if neverKept && c.warnedCost.CompareAndSwap(false, true) {
		c.Log.Warn("nearside: live object exceeds LocalBytes and is rebuilt on every read", "bytes", cost, "limit", c.Policy.LocalBytes)
	}
	return cost
}

// overhead returns the size of a row's key, tags and dependencies.
func (c *Converter) overhead(item *tiers.Item, row *base.Row) int {
	n := len(c.Keys.Encoded(item.Physical))
	if c.Keys.Hooked { // the encoding may be a digest
		n = int(local.Retained(reflect.ValueOf(item.Key).Elem()))
	}
	if own := tracking.OwnTags(row.Tags); own != nil {
		n += int(unsafe.Sizeof(validity.Tagged{})) + 8*own.Len()
	}
	return n + tracking.ListOf(row.Tags).Bytes()
}
