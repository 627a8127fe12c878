package base

import (
	"time"

	"github.com/go-nearside/nearside/internal/codec"
	"github.com/go-nearside/nearside/internal/guard"
)

// CallHook calls a hook and reports whether it has succeeded. Otherwise it counts the failure and logs the message. A
// panic is redacted, because it may quote a value.
func (c *Cache) CallHook(message string, hook func() error) (ok bool) {
	guard.Run(hook, func(err error) {
		if err == nil {
			ok = true
			return
		}
		if IsPanic(err) {
			err = codec.Redact(err)
		}
		c.Counters.EncodeErrors.Add(1)
		c.Warn(message, err)
	})
	return ok
}

// Warn logs a failure of the codec or a hook, at most once a minute. The counters record all of them.
func (c *Cache) Warn(message string, err error) {
	now := c.Now()
	last := c.warnedAt.Load()
	due := last == 0 || now.Sub(last) > time.Minute
	if due && c.warnedAt.CompareAndSwap(last, now) {
		c.Log.Warn("nearside: "+message, "error", err)
	}
}

// VersionOf returns the version of a value, or 0 if it has none.
func (c *Cache) VersionOf(row *Row) (version uint64) {
	if !c.Kind.Versioned {
		return 0
	}
	c.CallHook("Hooks.Version panicked; the value is treated as unversioned", func() error {
		version = c.Values.Version(row)
		return nil
	})
	return version
}
