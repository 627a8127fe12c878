// Package mode carries the per-call settings of package cache in a context. They share one context
// key, so that a local hit needs at most one lookup.
package mode

import (
	"context"
	"sync/atomic"
	"time"
)

// Mode is immutable once it is in a context.
type Mode struct {
	Bypass     bool
	Consistent bool
	Tracked    bool     // the reads become dependencies of the enclosing load
	Excluded   bool     // the application has cleared Tracked
	OutsideTx  bool     // reads ignore Tx
	Tx         *Tx      // the innermost scope, or nil
	Session    *Session // may be nil
}

// Key is the context key of a *Mode.
type Key struct{}

var (
	// Default is the mode of a plain context.
	Default = new(Mode)
	// Nested is the mode of a loader whose result may be stored in Redis.
	Nested = &Mode{Consistent: true}

	// Loaders counts the running loaders, whose contexts provide Key themselves.
	Loaders atomic.Int64
	used    atomic.Bool
)

// Of returns the mode of ctx. It skips the lookup while no context can have one.
func Of(ctx context.Context) *Mode {
	if used.Load() || Loaders.Load() != 0 {
		if m, ok := ctx.Value(Key{}).(*Mode); ok {
			return m
		}
	}
	return Default
}

// With returns a context with a changed copy of the mode of ctx.
func With(ctx context.Context, change func(*Mode)) context.Context {
	if !used.Load() {
		used.Store(true)
	}
	m := *Of(ctx)
	change(&m)
	return context.WithValue(ctx, Key{}, &m)
}

// Bypasses reports whether reads must not use the cache.
func (m *Mode) Bypasses() bool { return m.Bypass || !m.OutsideTx && m.Tx.Open() }

// Uncommitted reports whether writes must invalidate instead of storing their values.
func (m *Mode) Uncommitted() bool { return m.Bypass || m.Tx.Open() }

// Session holds the time until which one client's reads must be consistent.
type Session struct{ until atomic.Int64 }

// Extend postpones the deadline to a Unix time in milliseconds.
func (s *Session) Extend(until int64) {
	for old := s.until.Load(); old < until && !s.until.CompareAndSwap(old, until); {
		old = s.until.Load()
	}
}

// Until returns the deadline, or 0 if it has passed or s is nil.
func (s *Session) Until() int64 {
	if s != nil {
		if until := s.until.Load(); until != 0 && until > time.Now().UnixMilli() {
			return until
		}
	}
	return 0
}
