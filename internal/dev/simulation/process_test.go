package simulation

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/go-nearside/nearside/cache"
)

// process is one instance of the application, from its start until it is killed.
type process struct {
	w      *world
	slot   int // the number by which steps refer to it and its successors
	name   string
	schema uint16

	rdb    *redis.Client
	client *cache.Client
	caches map[cacheName]*cache.Cache[int, value]
	index  *cache.Index[int, int, value]

	// These are guarded by world.mu.
	life          span // end is everything until it is killed
	conns         []*conn
	errors        []errorCount
	outageSamples uint64
	modes         []modeSpan
	compared      *origin // the cached value in the last call of Hooks.Equal
}

// errorCount is the number of Redis errors that a process had counted at a time.
type errorCount struct {
	at    time.Duration
	count uint64
}

func (p *process) dead() bool { return p.life.end != everything }

// startProcess opens a client and its caches.
func (w *world) startProcess(slot, restarts int) *process {
	c := &w.config
	p := &process{
		w: w, slot: slot, name: fmt.Sprintf("p%d%s", slot, strings.Repeat("'", restarts)),
		life: span{w.now(), everything}, caches: map[cacheName]*cache.Cache[int, value]{},
	}
	if c.TwoSchemas {
		p.schema = uint16(slot % 2)
	}
	config := cache.Config{Heartbeat: c.Heartbeat, MaxLoads: c.MaxLoads, LocalBytes: c.LocalBytes, Logger: slog.New(giveUpLog{Handler: mismatchLog{p: p}, p: p})}
	if c.hasBus() {
		config.Heartbeat -= 38 // keeps heartbeats from coinciding with the library's other timers
	}
	if c.OpenLocal {
		p.client = must1(cache.OpenLocal(config))
	} else {
		options := &redis.Options{
			Addr: "127.0.0.1:1", PoolSize: 20, DialerRetries: 1, ReadBufferSize: 4096, WriteBufferSize: 4096,
			Dialer: func(ctx context.Context, _, _ string) (net.Conn, error) { return w.dial(ctx, p) },
			// This part of the handshake holds a mutex, and waiting for a mutex stops fake time.
			MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
		}
		if c.TLS {
			options.TLSConfig = new(tls.Config) // the Dialer does not apply it, but the library sees it
		}
		p.rdb = redis.NewClient(options)
		p.client = must1(cache.Open(p.rdb, config))
	}
	p.client.AllowContextKey(callKey{})
	for _, name := range append(slices.Clone(c.Caches), other) {
		p.caches[name] = p.openCache(name)
	}
	if hooks := (cache.IndexHooks[int]{NegativeTTL: c.IndexNegativeTTL}); c.Aliases {
		p.index = must1(cache.NewMultiIndex(p.caches[rows], "email", p.findByEmail, func(v value) []int { return []int{v.Email + firstAlias, v.Email} }, hooks))
	} else if c.Index {
		p.index = must1(cache.NewIndex(p.caches[rows], "email", p.findByEmail, func(v value) int { return v.Email }, hooks))
	}
	return p
}

func (p *process) openCache(name cacheName) *cache.Cache[int, value] {
	c := &p.w.config
	policy, hooks := c.Policy, cache.Hooks[int, value]{Equal: p.equal}
	policy.LocalEntries = 1000 // room for all keys, in tables that are quick to allocate
	policy.TrackDependencies = c.tracks(name)
	if policy.LocalOnly = c.LocalOnly == name && !c.Lossy; policy.LocalOnly && policy.LocalTTL == 0 {
		policy.LocalTTL = min(policy.TTL, time.Minute) // as in the other caches
	}
	if name == values && c.Authoritative {
		policy = cache.Policy{
			TTL: policy.TTL, Authoritative: true, Access: c.Access, LocalTTL: policy.LocalTTL, LocalEntries: policy.LocalEntries, LeaseTTL: policy.LeaseTTL, HashKeys: policy.HashKeys,
		}
		if c.WaitsForReplica {
			policy.WaitReplicas = 1
		}
	}
	switch {
	case name == values || name == other:
		policy.ReplicaLag = 0
	case c.TwoStructures && name.hasLoader():
		hooks.Transient = []string{fmt.Sprint(".Unused", p.schema)} // these paths are part of the structure
	default:
		policy.Schema = p.schema
	}
	refusesVersions := name == c.LocalOnly && !c.Lossy && !c.OpenLocal
	if c.Versions && (name == rows || name == fetched) && !refusesVersions {
		hooks.Version = func(v value) uint64 { return v.Version }
	}
	if c.Large && !policy.LocalOnly {
		hooks.Codec = paddingCodec(p.slot % 2 * largeValue)
	}
	if c.Lossy && c.LocalOnly == name {
		hooks.Codec = cache.NewCodec[value]("lossy", marshalLossily, json.Unmarshal)
	}
	if c.Spellings {
		hooks.Normalize = func(key int) int { return key % spellingStep }
	}
	if c.DeadlineHook {
		hooks.ExpiresAt = p.w.expiresAt
	}
	if c.tagged(name) {
		hooks.Tags = func(_ int, v value) []string { return []string{tagOf(name, v.Group)} }
	}
	var loader cache.Loader[int, value]
	switch {
	case !name.hasLoader():
		policy.AuditRate = 0
	case c.Loader == singleLoader:
		loader = cache.Single(func(ctx context.Context, key int) (value, error) { return p.loadOne(ctx, name, key) })
	default:
		loader = func(ctx context.Context, keys []int) (map[int]value, error) { return p.load(ctx, name, keys) }
	}
	return must1(cache.New(p.client, string(name), loader, policy, hooks))
}

const largeValue = 4 << 10

// marshalLossily changes two values in three, so that the entries and placeholders of a key replace each other.
func marshalLossily(v any) ([]byte, error) {
	changed := *v.(*value)
	if changed.Origin%3 != 0 {
		changed.Email++
	}
	return json.Marshal(changed)
}

// paddingCodec is JSON, followed by a number of spaces.
func paddingCodec(spaces int) cache.Codec[value] {
	marshal := func(v any) ([]byte, error) {
		text, err := json.Marshal(v)
		return append(text, strings.Repeat(" ", spaces)...), err
	}
	return cache.NewCodec[value]("padded", marshal, json.Unmarshal)
}

// spellingStep is the difference between the spellings of a key. It exceeds every key.
const spellingStep = 1 << 20

// spell returns keys as the process passes them to its reads and invalidations.
func (p *process) spell(keys ...int) []int {
	keys = slices.Clone(keys)
	for i := range keys {
		if p.w.config.Spellings {
			keys[i] += p.slot * spellingStep
		}
	}
	return keys
}

// firstAlias plus an email is the second key of its row, which processes in odd slots look up.
const firstAlias = 50

// indexKey returns the key with which the process looks up an email.
func (p *process) indexKey(email int) int {
	if p.w.config.Aliases && p.slot%2 == 1 {
		return email + firstAlias
	}
	return email
}

func (c *config) tagged(name cacheName) bool {
	return c.Tags && (name == rows || name == fetched || name == values && !c.Authoritative)
}

// tagOf returns the tag of a value. A missing row is in group 0. The caches of rows share their tags.
func tagOf(name cacheName, group int) string {
	if name == values {
		return fmt.Sprintf("value-group:%d", group)
	}
	return fmt.Sprintf("group:%d", group)
}

func (p *process) close() error {
	err := p.client.Close()
	if p.rdb != nil {
		err = errors.Join(err, p.rdb.Close())
	}
	return err
}

// sample records and returns the number of Redis errors, and reports whether a circuit breaker is open.
func (p *process) sample() (count uint64, breakerOpen bool) {
	stats := p.client.Stats()
	for _, n := range stats.RedisErrors {
		count += n
	}
	p.w.locked(func() {
		refused := slices.ContainsFunc(p.w.faults, func(f *step) bool {
			// Three marks whose replies are lost look like paused writes.
			return f.is(refuse, flaky) && f.affects(p.slot) && f.at < p.w.now() && p.w.now() < f.end()+recovery
		})
		if refused && stats.OpenBreakers > 0 { // calls do not try such a server, and so meet no error
			p.outageSamples++
		}
		count += p.outageSamples
		p.errors = append(p.errors, errorCount{p.w.now(), count})
	})
	return count, stats.OpenBreakers > 0
}

// hasPendingDelete reports whether reads of a cache may bypass Redis because of an invalidation.
func (p *process) hasPendingDelete(name cacheName) bool {
	if name != values {
		return false
	}
	stats := p.caches[name].Stats()
	return stats.UnconfirmedKeys > 0 || stats.Bypassed || p.client.Stats().UnconfirmedTags > 0
}

// sawErrors reports whether the process may have counted a Redis error during a span.
func (p *process) sawErrors(during span) bool {
	var before, after uint64
	for _, e := range p.errors {
		if after = e.count; e.at < during.start {
			before = e.count
		} else if e.at > during.end {
			break
		}
	}
	return after > before
}
