package tables

import (
	"context"

	"github.com/go-nearside/nearside/cache/internal/caller"
)

// Read runs f as [Set.Middleware] runs a request that only reads, and returns its error. f sees the writes of every request and
// every [Set.Write] that has ended on any instance. That takes one round trip to Redis, which concurrent calls share.
//
// Until f returns, wrapped functions serve cached results to its context, its goroutine and those that it starts. Use it in an
// interceptor, a job or a test that saves nothing of what it reads. Inside a request that writes, a Write or a loader, f still reads
// the database.
func (s *Set) Read(ctx context.Context, f func(context.Context) error) (err error) {
	s.refresh()
	caller.Run(ctx, caller.Reader, func(ctx context.Context) { err = f(ctx) })
	return err
}

// Write runs f as [Set.Middleware] runs a request that writes, and returns its error. The wrapped functions that are called in
// f's goroutine or with its context read the database, so f can save what it has read. Write then calls [Set.Sync], also after an
// error or a panic.
//
// Commit inside f, and announce the change after Write has returned.
func (s *Set) Write(ctx context.Context, f func(context.Context) error) (err error) {
	s.refresh()
	defer func() { _ = s.Sync(context.Background()) }() // the monitor reports an outage, which does not undo the write
	caller.Run(ctx, caller.Writer, func(ctx context.Context) { err = f(ctx) })
	return err
}

func (s *Set) refresh() {
	if t := s.trust.Load(); t != nil {
		t.refresh()
	}
}
