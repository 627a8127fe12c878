package cache

import (
	"fmt"
	"reflect"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/internal/codec"
)

const lossRemedy = "cache a type that the codec preserves, set Hooks.Codec, or, if the loss is intended, tag the field `nearside:\"transient\"` or add its path to Hooks.Transient"

// reportFailureFor is how long Check reports a value that could not be encoded.
const reportFailureFor = 10 * time.Minute

// codecHealth records the problems that a cache's codec has with its values.
type codecHealth[V any] struct {
	unsupported string // path of a field that the default codec can never handle
	losses      codec.Losses[V]
	failure     atomic.Pointer[codecFailure] // the most recent
}

type codecFailure struct {
	err error
	at  time.Time
}

// findings returns the problems of this cache for Client.Check.
func (c *Cache[K, V]) findings() (found []Finding) {
	warn := func(what, why, do string) {
		found = append(found, Finding{SeverityWarning, fmt.Sprintf("cache %q %s", c.name, what), why, do})
	}
	h, t := &c.codecHealth, reflect.TypeFor[V]()
	for _, path := range h.losses.Paths() {
		warn(fmt.Sprintf("loses %s of %v in its codec", path, t), "callers receive incomplete values, and saving one can erase data", lossRemedy)
	}
	const why, do = "every read of such a value calls the loader", "set Hooks.Codec to a codec that supports the type, such as proto.Marshal for protobuf"
	if h.unsupported != "" {
		warn(fmt.Sprintf("cannot store %s of %v as JSON", h.unsupported, t), why, do)
	} else if f := h.failure.Load(); f != nil && time.Since(f.at) < reportFailureFor {
		warn(fmt.Sprintf("cannot store a value of type %v: %v", t, f.err), why, do)
	}
	return found
}
