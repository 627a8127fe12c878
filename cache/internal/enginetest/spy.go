package enginetest

import (
	"context"
	"sync"

	"github.com/go-nearside/nearside/cache/internal/store"
)

// Spy is a store that counts the calls of its methods, and lets a test act just before or after one. Read includes
// ReadOrLease, and a call without any keys does not count.
type Spy struct {
	store.Store

	mu     sync.Mutex // guards the maps, whose keys are the names of methods
	calls  map[string]int
	before map[string]func()
	after  map[string]func()
}

// Spy replaces the store of the cache. Dependent entries cannot be verified with it.
func (c *Cache) Spy() *Spy {
	s := &Spy{Store: c.Store, calls: map[string]int{}, before: map[string]func(){}, after: map[string]func(){}}
	c.Store = s
	return s
}

// Calls returns how often a method was called.
func (s *Spy) Calls(method string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.calls[method]
}

// Before calls f once, when a method is next called.
func (s *Spy) Before(method string, f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.before[method] = f
}

// After calls f once, before the next call of a method returns.
func (s *Spy) After(method string, f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.after[method] = f
}

// begin records a call with some keys, and returns the function that ends it.
func (s *Spy) begin(method string, keys int) (end func()) {
	if keys == 0 {
		return func() {}
	}
	s.mu.Lock()
	s.calls[method]++
	before, after := s.before[method], s.after[method]
	delete(s.before, method)
	delete(s.after, method)
	s.mu.Unlock()

	if before != nil {
		before()
	}
	if after == nil {
		return func() {}
	}
	return after
}

func (s *Spy) Read(ctx context.Context, requests []*store.Request, options store.ReadOptions) {
	defer s.begin("Read", len(requests))()
	s.Store.Read(ctx, requests, options)
}

func (s *Spy) ReadOrLease(ctx context.Context, request *store.Request, likelyAbsent bool) {
	defer s.begin("Read", 1)()
	s.Store.ReadOrLease(ctx, request, likelyAbsent)
}

func (s *Spy) Inspect(ctx context.Context, request *store.Request) (store.Description, error) {
	defer s.begin("Inspect", 1)()
	return s.Store.Inspect(ctx, request)
}

func (s *Spy) Lease(ctx context.Context, mode store.LeaseMode, requests []*store.Request) {
	defer s.begin("Lease", len(requests))()
	s.Store.Lease(ctx, mode, requests)
}

func (s *Spy) Release(ctx context.Context, held []store.HeldLease) []store.HeldLease {
	defer s.begin("Release", len(held))()
	return s.Store.Release(ctx, held)
}

func (s *Spy) Abandon(ctx context.Context, held []store.HeldLease) {
	defer s.begin("Abandon", len(held))()
	s.Store.Abandon(ctx, held)
}

func (s *Spy) Fill(ctx context.Context, fills []*store.Fill, done func(from, to int)) {
	defer s.begin("Fill", len(fills))()
	s.Store.Fill(ctx, fills, done)
}

func (s *Spy) Swap(ctx context.Context, swaps []*store.Swap) {
	defer s.begin("Swap", len(swaps))()
	s.Store.Swap(ctx, swaps)
}

func (s *Spy) HandOff(ctx context.Context, fills []*store.Fill) {
	defer s.begin("HandOff", len(fills))()
	s.Store.HandOff(ctx, fills)
}

func (s *Spy) Delete(ctx context.Context, send store.Sender, physical []string, cutoffs []store.Cutoff) ([]store.Outcome, error) {
	defer s.begin("Delete", len(physical))()
	return s.Store.Delete(ctx, send, physical, cutoffs)
}
