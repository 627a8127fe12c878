package main

import (
	"context"
	"encoding/json"
	"strconv"
	"time"

	"github.com/dgraph-io/ristretto/v2"
	rediscache "github.com/go-redis/cache/v9"
	"github.com/maypok86/otter/v2"
	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidisaside"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/go-nearside/nearside/cache"
)

// A peer is a two-tier cache configured as its README shows; only the local capacity is set.
type peer struct {
	get        func(id int64) Product
	getMany    func(ids []int64) int // nil if it has no batch call
	invalidate func(id int64)
}

var peers = map[string]func(addr string, capacity int) peer{
	"naive": naive, "go-redis/cache": goRedisCache, "tuned": tuned, "rueidisaside": aside,
	"nearside": func(addr string, capacity int) peer {
		p, _ := nearside(addr, capacity, 0)
		return p
	},
	"sharing": func(addr string, capacity int) peer {
		p, _ := nearside(addr, capacity, 0, cache.Hooks[int64, Product]{Clone: cache.Share[Product]})
		return p
	},
	"audited": func(addr string, capacity int) peer {
		p, _ := nearside(addr, capacity, 0.001)
		return p
	},
}

func key(id int64) string { return "shop:product:" + strconv.FormatInt(id, 10) }

func nearside(addr string, capacity int, auditRate float64, hooks ...cache.Hooks[int64, Product]) (peer, *cache.Cache[int64, Product]) {
	client := must(cache.Open(redis.NewClient(&redis.Options{Addr: addr}), cache.Config{}))
	c := must(cache.New(client, "product", func(_ context.Context, ids []int64) (map[int64]Product, error) {
		rows := make(map[int64]Product, len(ids))
		for _, id := range ids {
			rows[id] = load(id)
		}
		return rows, nil
	}, cache.Policy{TTL: time.Hour, LocalTTL: time.Hour, LocalEntries: int64(capacity), AuditRate: auditRate}, hooks...))
	for !client.Bus().Live() {
		time.Sleep(time.Millisecond)
	}
	return peer{
		get:        func(id int64) Product { return must(c.Get(ctx, id)) },
		getMany:    func(ids []int64) int { return len(must(c.GetMany(ctx, ids))) },
		invalidate: func(id int64) { c.Invalidate(ctx, id) },
	}, c
}

// listen calls drop for every id published by the hand-written peers.
func listen(addr string, drop func(id int64)) {
	sub := redis.NewClient(&redis.Options{Addr: addr}).Subscribe(ctx, "drop")
	must(sub.Receive(ctx))
	go func() {
		for m := range sub.Channel() {
			drop(must(strconv.ParseInt(m.Payload, 10, 64)))
		}
	}()
}

// naive is what most services write: ristretto, go-redis, encoding/json. It has no leases.
func naive(addr string, capacity int) peer {
	rdb := redis.NewClient(&redis.Options{Addr: addr})
	local := must(ristretto.NewCache(&ristretto.Config[int64, Product]{NumCounters: int64(10 * capacity), MaxCost: int64(capacity), BufferItems: 64, IgnoreInternalCost: true}))
	listen(addr, local.Del)
	keep := func(id int64, raw string) (p Product) {
		if raw == "" {
			p = load(id)
			rdb.Set(ctx, key(id), must(json.Marshal(p)), time.Hour)
		} else {
			must(0, json.Unmarshal([]byte(raw), &p))
		}
		local.SetWithTTL(id, p, 1, time.Hour)
		return p
	}
	return peer{
		get: func(id int64) Product {
			if p, ok := local.Get(id); ok {
				return p
			}
			return keep(id, rdb.Get(ctx, key(id)).Val())
		},
		getMany: batched(local.Get, keep, func(keys []string) []string {
			raws := make([]string, len(keys))
			for i, v := range must(rdb.MGet(ctx, keys...).Result()) {
				raws[i], _ = v.(string)
			}
			return raws
		}),
		invalidate: func(id int64) {
			rdb.Pipelined(ctx, func(p redis.Pipeliner) error { p.Del(ctx, key(id)); p.Publish(ctx, "drop", id); return nil })
			local.Del(id)
		},
	}
}

// tuned is the fastest stack we know how to write by hand: otter, rueidis on one connection, msgpack. It has no leases.
func tuned(addr string, capacity int) peer {
	r := must(rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{addr}, DisableCache: true, PipelineMultiplex: -1, ForceSingleClient: true}))
	local := otter.Must(&otter.Options[int64, Product]{MaximumSize: capacity, ExpiryCalculator: otter.ExpiryWriting[int64, Product](time.Hour)})
	listen(addr, func(id int64) { local.Invalidate(id) })
	keep := func(id int64, raw string) (p Product) {
		if raw == "" {
			p = load(id)
			r.Do(ctx, r.B().Set().Key(key(id)).Value(string(must(msgpack.Marshal(&p)))).Ex(time.Hour).Build())
		} else {
			must(0, msgpack.Unmarshal([]byte(raw), &p))
		}
		local.Set(id, p)
		return p
	}
	return peer{
		get: func(id int64) Product {
			if p, ok := local.GetIfPresent(id); ok {
				return p
			}
			raw, _ := r.Do(ctx, r.B().Get().Key(key(id)).Build()).ToString()
			return keep(id, raw)
		},
		getMany: batched(local.GetIfPresent, keep, func(keys []string) []string {
			return must(r.Do(ctx, r.B().Mget().Key(keys...).Build()).AsStrSlice())
		}),
		invalidate: func(id int64) {
			r.DoMulti(ctx, r.B().Del().Key(key(id)).Build(), r.B().Publish().Channel("drop").Message(strconv.FormatInt(id, 10)).Build())
			local.Invalidate(id)
		},
	}
}

// aside is rueidisaside, the closest Go peer with leases. Its local tier holds encoded values and is limited in bytes.
func aside(addr string, capacity int) peer {
	const entryBytes = 700
	c := must(rueidisaside.NewClient(rueidisaside.ClientOption{ClientOption: rueidis.ClientOption{
		InitAddress: []string{addr}, PipelineMultiplex: -1, ForceSingleClient: true, CacheSizeEachConn: capacity * entryBytes,
	}}))
	return peer{
		get: func(id int64) (p Product) {
			raw := must(c.Get(ctx, time.Hour, key(id), func(context.Context, string) (string, error) {
				row := load(id)
				return string(must(msgpack.Marshal(&row))), nil
			}))
			must(0, msgpack.Unmarshal([]byte(raw), &p))
			return p
		},
		invalidate: func(id int64) { c.Del(ctx, key(id)) },
	}
}

func batched(local func(int64) (Product, bool), keep func(int64, string) Product, mget func([]string) []string) func([]int64) int {
	return func(ids []int64) int {
		found := make(map[int64]Product, len(ids))
		var missing []int64
		var keys []string
		for _, id := range ids {
			if p, ok := local(id); ok {
				found[id] = p
			} else {
				missing, keys = append(missing, id), append(keys, key(id))
			}
		}
		if len(keys) > 0 {
			for i, raw := range mget(keys) {
				found[missing[i]] = keep(missing[i], raw)
			}
		}
		return len(found)
	}
}

func goRedisCache(addr string, capacity int) peer {
	rdb := redis.NewClient(&redis.Options{Addr: addr})
	c := rediscache.New(&rediscache.Options{Redis: rdb, LocalCache: rediscache.NewTinyLFU(capacity, time.Hour)})
	listen(addr, func(id int64) { c.DeleteFromLocalCache(key(id)) })
	return peer{
		get: func(id int64) (p Product) {
			must(0, c.Once(&rediscache.Item{Ctx: ctx, Key: key(id), Value: &p, Do: func(*rediscache.Item) (any, error) { return load(id), nil }}))
			return p
		},
		invalidate: func(id int64) { c.Delete(ctx, key(id)); rdb.Publish(ctx, "drop", id) },
	}
}
