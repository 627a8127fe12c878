package cache

import (
	"fmt"
	"reflect"
	"time"
	"unsafe"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/guard"
)

// encoded is a value as it goes into the tiers.
type encoded[V any] struct {
	value   V // what the codec reads back: this is what callers get, at the first call as at every later one
	payload []byte
	flags   byte
}

// encode runs the codec in both directions. A panic of the codec is a *PanicError; any other
// failure wraps ErrCodec.
func (c *Cache[K, V]) encode(v V) (encoded[V], error) {
	var out encoded[V]
	var err error
	guard.Run(func() (err error) {
		if raw, ok := any(v).([]byte); ok && raw == nil && c.hooks.Codec == nil {
			out.flags = store.FlagNil
			return nil
		}
		if out.payload, err = c.codec.Append(nil, v); err != nil {
			return fmt.Errorf("%w: encode: %w", ErrCodec, err)
		}
		if out.value, err = c.codec.Decode(out.payload); err != nil {
			return fmt.Errorf("%w: read back: %w", ErrCodec, err)
		}
		return nil
	}, func(e error) { err = e })
	if err != nil {
		c.stats.encodeErrors.Add(1)
		c.codecHealth.failure.Store(&codecFailure{err, time.Now()})
		return out, err
	}
	for _, path := range c.codecHealth.losses.Compare(v, out.value) {
		c.client.log.Warn("nearside: codec loses part of the value, so callers receive it incomplete; "+lossRemedy,
			"cache", c.name, "type", reflect.TypeFor[V](), "lost", path)
	}
	return out, nil
}

// tooLarge reports whether a value is not to be kept in any tier, and counts it then.
func (c *Cache[K, V]) tooLarge(e *encoded[V]) bool {
	large := int64(len(e.payload)) > c.policy.MaxValueBytes
	if large && c.stats.tooLarge.Add(1) == 1 {
		c.client.log.Warn("nearside: value exceeds Policy.MaxValueBytes and is returned without being cached", "cache", c.name, "bytes", len(e.payload), "most", c.policy.MaxValueBytes)
	}
	return large
}

// decode returns the value in a frame, or the zero value for a cached absence.
func (c *Cache[K, V]) decode(f *store.Frame) (v V, err error) {
	flags, payload := f.Flags, f.Payload
	if f.Kind == store.KindNegative || flags&store.FlagNil != 0 && payload == "" {
		return v, nil
	}
	guard.Run(func() (err error) {
		// The codec gets the bytes of the string: it may not change or keep them.
		raw, err := c.compressor.Decompress(unsafe.Slice(unsafe.StringData(payload), len(payload)), flags)
		if err == nil {
			v, err = c.codec.Decode(raw)
		}
		return err
	}, func(e error) { err = e })
	return v, err
}

// warnCodec logs a failure of the codec, once a minute at most: the counters have them all.
func (c *Cache[K, V]) warnCodec(message string, err error) {
	now, last := c.client.clock.Now(), c.warned.Load()
	if (last == 0 || now-last > int64(time.Minute)) && c.warned.CompareAndSwap(last, now) {
		c.client.log.Warn("nearside: "+message, "cache", c.name, "error", err)
	}
}
