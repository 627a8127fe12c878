package cache

import (
	"context"
	"reflect"
	"sync"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine"
	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/internal/option"
)

// core is the part of a Cache that depends on neither of its types.
type core struct {
	*engine.Engine
	client *Client
	typed  Untyped // the Cache
	policy Policy

	hasLoader   bool
	layout      keys.Layout
	parseKey    func(text string) (encoded string, err error)
	valueType   reflect.Type
	unsupported string           // the path of a field that the default codec can never handle
	notFound    func(error) bool // Hooks.NotFound

	unsubscribe func() // nil without a bus
	closing     sync.Once
	closeErr    error // written in closing
}

// age returns the time since a load began, or 0 if that is unknown.
func (c *core) age(loaded int64) time.Duration {
	if loaded == 0 {
		return 0
	}
	return time.Duration(max(0, c.client.rt.Clock.Now()-loaded))
}

// checkFetch validates a call that brings its own loader.
func (c *core) checkFetch(hasLoader bool) error {
	switch {
	case !hasLoader:
		return option.Refuse("the loader", "nil", "must be a function that loads the row")
	case c.policy.Authoritative:
		return option.Refuse("Policy.Authoritative", true, "a fetched value may not be stored; use Get and Add")
	}
	return nil
}

func (c *core) invalidateAll(ctx context.Context) error {
	err := ErrClosed
	if !c.Stopped() {
		err = c.InvalidateAll(ctx)
	}
	if err != nil {
		return wrap("invalidate all %s: %w", c.Name, err)
	}
	return nil
}

func (c *core) invalidateText(ctx context.Context, text string) error {
	encoded, err := c.parseKey(text)
	if err == nil {
		if err = ErrClosed; !c.Stopped() {
			err = c.Invalidate(ctx, []string{c.layout.Prefix + encoded})[0]
		}
	}
	if c.policy.HashKeys {
		text = encoded
	}
	if err != nil {
		return opError("invalidate", c.Name, text, err)
	}
	return nil
}

func (c *core) close() error {
	c.closing.Do(func() {
		c.Stop()
		ctx, cancel := context.WithTimeout(context.Background(), closeGrace+c.client.config.WriteBudget)
		defer cancel()
		if left := c.Pending.Flush(ctx, closeGrace); left > 0 {
			c.closeErr = wrap("close %s: %d deletes are lost: %w", c.Name, left, ErrUnconfirmed)
		}
		c.client.unregister(c)
		c.freeLocal()
	})
	return c.closeErr
}

func (c *core) freeLocal() {
	if c.Local != nil {
		c.Local.Close()
	}
}
