package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
)

// row is the cached value. Its version reveals staleness.
type row struct{ ID, Version int64 }

// answer is a row and its source: local, redis, loader or stale.
type answer struct {
	row
	from string
}

// instance is one process of a service.
type instance interface {
	get(ctx context.Context, id int64) (answer, error)
	invalidate(ctx context.Context, id int64) error // after a commit
	busLive() bool                                  // whether it receives invalidations
	serveStale(stale string)
	audit() (mismatches uint64, recent []cache.Mismatch)
	close() error
}

const ttl = 30 * time.Second

// The failures during which nearside serves stale rows.
const (
	staleNever    = "never" // the default
	staleDatabase = "database"
	staleRedis    = "redis" // and those of the database
)

// policyFor returns the default policy with audits, and with stale rows for the given failures.
func policyFor(stale string) cache.Policy {
	policy := cache.Policy{TTL: ttl}
	if stale != staleNever {
		policy = cache.Resilient(ttl)
	}
	if stale == staleRedis {
		policy.Fallback = cache.FallbackStale
	}
	policy.AuditRate, policy.AuditDelay = 0.02, 4*time.Second
	return policy
}

// near is an instance with nearside. The policy of a cache is fixed, so it has one for each, and uses one at a time.
type near struct {
	rdb    *redis.Client
	client *cache.Client
	caches map[string]*cache.Cache[int64, row] // by the argument of policyFor
	rows   atomic.Pointer[cache.Cache[int64, row]]
}

func openNear(addr string, db *database) (instance, error) {
	rdb := redis.NewClient(&redis.Options{Addr: addr})
	client, err := cache.Open(rdb, cache.Config{Logger: slog.New(slog.DiscardHandler), MaxLoads: maxQueries / instances})
	if err != nil {
		return nil, errors.Join(err, rdb.Close())
	}
	n := &near{rdb: rdb, client: client, caches: map[string]*cache.Cache[int64, row]{}}
	for _, stale := range []string{staleNever, staleDatabase, staleRedis} {
		n.caches[stale], err = cache.New(client, "row-"+stale, cache.Single(db.load), policyFor(stale))
		if err != nil {
			return nil, errors.Join(err, n.close())
		}
	}
	n.rows.Store(n.caches[staleNever])
	return n, nil
}

// serveStale switches to another cache, which starts empty because it has missed the writes while it was unused.
func (n *near) serveStale(stale string) {
	rows := n.caches[stale]
	_ = rows.InvalidateAll(context.Background()) // it is retried if Redis is down
	n.rows.Store(rows)
}

func (n *near) get(ctx context.Context, id int64) (answer, error) {
	r, err := n.rows.Load().GetResult(ctx, id)
	from := r.Tier.String()
	if r.Stale {
		from = "stale"
	}
	return answer{r.Value, from}, err
}

func (n *near) invalidate(ctx context.Context, id int64) error {
	return n.rows.Load().Invalidate(ctx, id)
}

func (n *near) busLive() bool { return n.client.Bus().Live() }

func (n *near) audit() (mismatches uint64, recent []cache.Mismatch) {
	for _, rows := range n.caches {
		mismatches += rows.Stats().AuditMismatches
		recent = append(recent, rows.Mismatches()...)
	}
	slices.SortFunc(recent, func(a, b cache.Mismatch) int { return b.At.Compare(a.At) })
	return mismatches, recent
}

func (n *near) close() error {
	err := n.client.Close()
	if errors.Is(err, cache.ErrUnconfirmed) { // Redis may be switched off
		err = nil
	}
	return errors.Join(err, n.rdb.Close())
}

// byHand is a typical hand-written cache: a one-second local map, then GET, then load and SET, with DEL after
// a commit. Redis errors count as misses.
type byHand struct {
	rdb   *redis.Client
	db    *database
	local localMap
}

func openByHand(addr string, db *database) (instance, error) {
	return &byHand{rdb: redis.NewClient(&redis.Options{Addr: addr}), db: db}, nil
}

func (h *byHand) get(ctx context.Context, id int64) (answer, error) {
	if r, ok := h.local.get(id); ok {
		return answer{r, "local"}, nil
	}
	var r row
	if raw, err := h.rdb.Get(ctx, handKey(id)).Bytes(); err == nil && json.Unmarshal(raw, &r) == nil {
		h.local.put(r)
		return answer{r, "redis"}, nil
	}
	r, err := h.db.load(ctx, id)
	if err != nil {
		return answer{}, err
	}
	if raw, err := json.Marshal(r); err == nil {
		h.rdb.Set(ctx, handKey(id), raw, ttl)
	}
	h.local.put(r)
	return answer{r, "loader"}, nil
}

func (h *byHand) invalidate(ctx context.Context, id int64) error {
	h.local.drop(id)
	return h.rdb.Del(ctx, handKey(id)).Err()
}

func (h *byHand) busLive() bool { return false }

func (h *byHand) serveStale(string) {} // it has no such option

func (h *byHand) audit() (uint64, []cache.Mismatch) { return 0, nil }

func (h *byHand) close() error { return h.rdb.Close() }

func handKey(id int64) string { return fmt.Sprint("by-hand:", id) }
