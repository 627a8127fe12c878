package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/ratelimit"
)

// Each step's type embeds the previous one and overrides only the changed methods.
var steps = []step{
	{title: "a query for each product", open: openBare},
	{title: "add a cache: Get", open: openCached},
	{title: "Invalidate after each commit", open: openInvalidating},
	{title: "one GetMany for the page", open: openBatched},
	{title: "two instances, behind a load balancer", open: openTwo},
	{title: "half-way, Redis dies", open: openTwo, fault: (*world).killRedis},
	{title: "half-way, the database dies", open: openShort, fault: (*world).killDatabase},
	{title: "the same, with cache.Resilient", open: openResilient, fault: (*world).killDatabase},
	{title: "one user asks for thousands of missing products", open: openFlooded},
	{title: "the same, with a per-user limit on loads", open: openLimited},
}

// Step 1: a typical service without a cache.
type bare struct{ w *world }

func openBare(w *world) (service, error) { return bare{w}, nil }

func (s bare) page(ctx context.Context, _ string, ids []int64) (map[int64]Product, error) {
	page := map[int64]Product{}
	for _, id := range ids {
		found, err := s.w.load(ctx, []int64{id})
		if err != nil {
			return nil, err
		}
		page[id] = found[id]
	}
	return page, nil
}

func (s bare) setPrice(ctx context.Context, id int64) error { return s.w.raisePrice(ctx, id) }

func (s bare) close() error { return nil }

// Step 2: most products come from memory, but a new price is not visible until the TTL ends.
type cached struct {
	bare
	client   *cache.Client
	products *cache.Cache[int64, Product]
}

func openCached(w *world) (service, error) { return newCached(w, cache.Policy{TTL: time.Minute}) }

func newCached(w *world, policy cache.Policy) (*cached, error) {
	client, err := cache.Open(w.redis(), cache.Config{Logger: quiet})
	if err != nil {
		return nil, err
	}
	products, err := cache.New(client, "product", w.load, policy)
	if err != nil {
		return nil, errors.Join(err, client.Close())
	}
	return &cached{bare{w}, client, products}, nil
}

func (s *cached) page(ctx context.Context, _ string, ids []int64) (map[int64]Product, error) {
	page := map[int64]Product{}
	for _, id := range ids {
		p, err := s.products.Get(ctx, id)
		if err != nil {
			return nil, err
		}
		page[id] = p
	}
	return page, nil
}

func (s *cached) close() error {
	s.w.stale.Add(int64(s.products.Stats().Stale))
	if err := s.client.Close(); !errors.Is(err, cache.ErrUnconfirmed) { // expected if Redis is still down
		return err
	}
	return nil
}

// Step 3: no more stale prices.
type invalidating struct{ *cached }

func openInvalidating(w *world) (service, error) {
	c, err := newCached(w, cache.Policy{TTL: time.Minute})
	return invalidating{c}, err
}

func (s invalidating) setPrice(ctx context.Context, id int64) error {
	if err := s.w.raisePrice(ctx, id); err != nil {
		return err
	}
	if err := s.products.Invalidate(ctx, id); !errors.Is(err, cache.ErrUnconfirmed) { // an unconfirmed delete is retried in the background
		return err
	}
	return nil
}

// Step 4: all misses of a page cost one query.
type batched struct{ invalidating }

func newBatched(w *world, policy cache.Policy) (batched, error) {
	c, err := newCached(w, policy)
	return batched{invalidating{c}}, err
}

func openBatched(w *world) (service, error) { return newBatched(w, cache.Policy{TTL: time.Minute}) }

func (s batched) page(ctx context.Context, _ string, ids []int64) (map[int64]Product, error) {
	return s.products.GetMany(ctx, ids)
}

// Step 5: invalidations reach the other instance, although a read can overtake the message.
type two struct{ a, b batched }

func openTwo(w *world) (service, error) { return newTwo(w, cache.Policy{TTL: time.Minute}) }

func newTwo(w *world, policy cache.Policy) (s two, err error) {
	if s.a, err = newBatched(w, policy); err != nil {
		return s, err
	}
	if s.b, err = newBatched(w, policy); err != nil {
		return s, errors.Join(err, s.a.close())
	}
	return s, nil
}

// of returns the instance that serves a user.
func (s two) of(user string) batched {
	if user[len(user)-1]%2 == 0 {
		return s.a
	}
	return s.b
}

func (s two) page(ctx context.Context, user string, ids []int64) (map[int64]Product, error) {
	return s.of(user).page(ctx, user, ids)
}

func (s two) setPrice(ctx context.Context, id int64) error { return s.a.setPrice(ctx, id) }

func (s two) close() error { return errors.Join(s.a.close(), s.b.close()) }

// Step 6 needs no code: without Redis, the database serves the misses. The instances cannot notify each other
// of new prices, and detect that within 1.5 s.

// Step 7: expired products cannot be served. The TTL is short to make that visible.
func openShort(w *world) (service, error) { return newTwo(w, cache.Policy{TTL: shortTTL}) }

const shortTTL = 100 * time.Millisecond

// Step 8: expired products are served while the database is down. Uncached ones still fail.
func openResilient(w *world) (service, error) {
	policy := cache.Resilient(shortTTL)
	policy.StaleTTL = time.Minute // the longest outage to bridge
	return newTwo(w, policy)
}

// Step 9: each missing product costs a query, which delays other users.
type flooded struct {
	service
	end context.CancelFunc
}

func openFlooded(w *world) (service, error) {
	next, err := openTwo(w)
	if err != nil {
		return nil, err
	}
	return flood(w, next), nil
}

// flood sends one user's requests from sixteen goroutines.
func flood(w *world, s service) flooded {
	ctx, end := context.WithCancel(context.Background())
	for range 16 {
		w.work.Go(func() {
			for ctx.Err() == nil {
				_, _ = s.page(ctx, "flooder", []int64{products + rand.Int64N(1e9)})
				time.Sleep(pause)
			}
		})
	}
	return flooded{s, end}
}

func (s flooded) close() error {
	s.end()
	return s.service.close()
}

// Step 10: hits are free, and a user who causes too many loads is rejected without affecting others.
type limited struct {
	two
	limiter *ratelimit.Limiter
}

func openLimited(w *world) (service, error) {
	s, err := newLimited(w)
	if err != nil {
		return nil, err
	}
	return flood(w, s), nil
}

func newLimited(w *world) (s limited, err error) {
	if s.two, err = newTwo(w, cache.Policy{TTL: time.Minute}); err != nil {
		return s, err
	}
	// The default, FailOpen, would admit the flood as soon as it slows Redis down.
	options := ratelimit.Options{OnFailure: ratelimit.FailLocal(1), Logger: quiet}
	if s.limiter, err = ratelimit.New(w.redis(), "loads", options); err != nil {
		return s, errors.Join(err, s.two.close())
	}
	return s, nil
}

const loadsPerSecond = 100

var errTooMany = errors.New("429 Too Many Requests")

func (s limited) page(ctx context.Context, user string, ids []int64) (map[int64]Product, error) {
	for _, id := range ids {
		if _, err := s.of(user).products.GetCached(ctx, id); !errors.Is(err, cache.ErrNotCached) {
			continue
		}
		r, err := s.limiter.Allow(ctx, user, ratelimit.PerSecond(loadsPerSecond))
		if err != nil {
			return nil, err
		}
		if !r.Allowed {
			return nil, errTooMany
		}
		break
	}
	return s.two.page(ctx, user, ids)
}

func (s limited) close() error { return errors.Join(s.limiter.Close(), s.two.close()) }
