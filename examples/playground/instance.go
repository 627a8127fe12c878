package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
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
	audit() (mismatches uint64, recent []cache.Mismatch)
	close() error
}

const ttl = 30 * time.Second

// near is an instance with nearside.
type near struct {
	rdb    *redis.Client
	client *cache.Client
	rows   *cache.Cache[int64, row]
}

func openNear(addr string, db *database) (instance, error) {
	rdb := redis.NewClient(&redis.Options{Addr: addr})
	client, err := cache.Open(rdb, cache.Config{
		Logger: slog.New(slog.DiscardHandler), MaxLoads: maxQueries / instances,
		Heartbeat:   100 * time.Millisecond, // a broken bus is detected after three
		DegradedTTL: time.Second,            // matches the TTL of the hand-written cache's map
	})
	if err != nil {
		return nil, errors.Join(err, rdb.Close())
	}
	policy := cache.Resilient(ttl)
	policy.Fallback = cache.FallbackStale
	policy.AuditRate, policy.AuditDelay = 0.02, 4*time.Second
	rows, err := cache.New(client, "row", cache.Single(db.load), policy)
	if err != nil {
		return nil, errors.Join(err, client.Close(), rdb.Close())
	}
	return &near{rdb, client, rows}, nil
}

func (n *near) get(ctx context.Context, id int64) (answer, error) {
	r, err := n.rows.GetResult(ctx, id)
	from := r.Tier.String()
	if r.Stale {
		from = "stale"
	}
	return answer{r.Value, from}, err
}

func (n *near) invalidate(ctx context.Context, id int64) error { return n.rows.Invalidate(ctx, id) }

func (n *near) busLive() bool { return n.client.Bus().Live() }

func (n *near) audit() (uint64, []cache.Mismatch) {
	return n.rows.Stats().AuditMismatches, n.rows.Mismatches()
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

func (h *byHand) audit() (uint64, []cache.Mismatch) { return 0, nil }

func (h *byHand) close() error { return h.rdb.Close() }

func handKey(id int64) string { return fmt.Sprint("by-hand:", id) }
