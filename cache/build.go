package cache

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"strings"
	"time"
	"unsafe"

	"github.com/go-nearside/nearside/cache/internal/engine"
	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/codec"
	"github.com/go-nearside/nearside/internal/option"
)

// build returns a cache that is not registered with its client.
func build[K comparable, V any](client *Client, name string, loader Loader[K, V], policy Policy, hooks ...Hooks[K, V]) (*Cache[K, V], error) {
	var h Hooks[K, V]
	if len(hooks) > 0 {
		h = hooks[0]
	}
	c, s := &Cache[K, V]{clone: h.Clone}, settings{client: client, name: name, policy: policy, hooks: len(hooks)}
	if loader != nil {
		c.loader = batchLoader[K, V](normalizing(loader, h.Normalize))
	}
	coder := h.Codec
	if s.defaultCodec = coder == nil; s.defaultCodec {
		coder = codec.Default[V]()
	}
	s.values = engine.Values{
		Type: reflect.TypeFor[V](), RowSize: unsafe.Sizeof(local.Row[K, V]{}), NotFound: h.NotFound, Transient: h.Transient,
		NewRow: func(key engine.Key, from *engine.Row) *engine.Row {
			row := new(local.Row[K, V])
			if row.Key = *key.(*K); from != nil {
				row.Value = *local.ValueOf[K, V](from)
			}
			return &row.Entry
		},
		Of:     func(row *engine.Row) reflect.Value { return reflect.ValueOf(local.ValueOf[K, V](row)).Elem() },
		Encode: func(row *engine.Row) ([]byte, error) { return coder.Append(nil, *local.ValueOf[K, V](row)) },
		Decode: func(row *engine.Row, payload []byte) (err error) {
			*local.ValueOf[K, V](row), err = coder.Decode(payload)
			return err
		},
	}
	if h.Version != nil {
		s.values.Version = func(row *engine.Row) uint64 { return h.Version(*local.ValueOf[K, V](row)) }
	}
	if h.Equal != nil {
		s.values.Equal = func(a, b *engine.Row) bool { return h.Equal(*local.ValueOf[K, V](a), *local.ValueOf[K, V](b)) }
	}
	if h.Cost != nil {
		s.values.Cost = func(row *engine.Row) int64 { return h.Cost(*local.ValueOf[K, V](row)) }
	}
	if h.TTLFor != nil {
		s.values.TTLFor = func(row *engine.Row) time.Duration { return h.TTLFor(*local.KeyOf[K](row), *local.ValueOf[K, V](row)) }
	}
	if h.ExpiresAt != nil {
		s.values.ExpiresAt = func(row *engine.Row) time.Time { return h.ExpiresAt(*local.KeyOf[K](row), *local.ValueOf[K, V](row)) }
	}
	if h.Tags != nil {
		s.values.Tags = func(row *engine.Row) []string { return h.Tags(*local.KeyOf[K](row), *local.ValueOf[K, V](row)) }
	}
	s.codecName, s.codecErr = codec.NameOf(coder)
	s.loader, s.typed = c.loader, c
	c.keyed.normalize = h.Normalize
	err := c.keyed.init(&s, h.Key, h.BackgroundContext)
	c.core = c.keyed.core
	return c, err
}

func newRow[K comparable, V any](key K, value V) *engine.Row {
	row := &local.Row[K, V]{Value: value}
	row.Key = key
	return &row.Entry
}

// settings are the arguments of New without their types.
type settings struct {
	client       *Client
	name         string
	policy       Policy
	hooks        int // how many were passed
	loader       engine.Loader
	values       engine.Values
	defaultCodec bool
	codecName    string // empty unless the codec comes from NewCodec
	codecErr     error
	typed        Untyped
}

const maxNameBytes = 200

// init creates the key encoder and the core of a cache.
func (k *keyed[K]) init(s *settings, encode func([]byte, K) ([]byte, error), background func(context.Context, K) context.Context) (err error) {
	switch {
	case s.client == nil:
		return option.Refuse("the client", "nil", "must be a client returned by cache.Open or cache.OpenLocal")
	case s.name == "":
		return option.Refuse("the name", `""`, "each cache needs a unique name")
	case len(s.name) > maxNameBytes:
		return option.Refuse("the name", fmt.Sprintf("%d bytes long", len(s.name)), fmt.Sprintf("must be at most %d bytes", maxNameBytes))
	case s.hooks > 1:
		return option.Refuse("hooks", fmt.Sprintf("%d values", s.hooks), "pass at most one Hooks")
	case s.policy.Authoritative && s.loader != nil:
		return option.Refuse("the loader", "set", "must be nil with Policy.Authoritative, because the values have no other source")
	case s.policy.Authoritative && s.values.Tags != nil:
		return option.Refuse("Hooks.Tags", "set", "must be nil with Policy.Authoritative, because invalidating many unrelated tags removes every older tagged value")
	case s.policy.LocalOnly && !s.defaultCodec:
		return option.Refuse("Hooks.Codec", "set", "must be nil with Policy.LocalOnly, because the values are never encoded")
	case s.policy.AuditRate > 0 && s.loader == nil:
		return option.Refuse("Policy.AuditRate", s.policy.AuditRate, needsLoader)
	case s.policy.AuditRate > 0 && s.policy.LocalOnly && s.values.Equal == nil:
		return option.Refuse("Hooks.Equal", "nil", "is required to audit a cache with Policy.LocalOnly, because the values are never encoded")
	}
	s.name = strings.Clone(s.name)
	policy, err := s.client.adapt(s.policy).withDefaults()
	if err != nil {
		return err
	}
	if k.keys, err = keys.New(s.client.config.Namespace, s.name, encode); err != nil {
		return err
	}
	k.keys.NormalizeText(k.normalize)
	if policy.HashKeys {
		k.keys = k.keys.Hashed()
	}
	if background != nil {
		s.values.BackgroundContext = func(ctx context.Context, key engine.Key) context.Context { return background(ctx, *key.(*K)) }
	}
	k.core, err = newCore(s, policy, k.keys.FromText, engine.Keys{
		Layout: k.keys.Layout, Hooked: encode != nil || policy.HashKeys, Hash: k.keys.HashEncoded,
		NewOp: func() *engine.Op {
			op := new(struct {
				engine.Op
				key K
			})
			op.Key = &op.key
			return &op.Op
		},
		Of:     func(row *engine.Row) engine.Key { return local.KeyOf[K](row) },
		Equal:  func(a, b engine.Key) bool { return *a.(*K) == *b.(*K) },
		Encode: func(key engine.Key) (string, uint64, error) { return k.keys.Physical(*key.(*K)) },
		Decode: func(encoded string) (engine.Key, bool) {
			key, ok := k.keys.Decode(encoded)
			return &key, ok
		},
	})
	return err
}

// adapt fills in the defaults of a policy that depend on the client.
func (c *Client) adapt(p Policy) Policy {
	if p.LocalOnly && p.LocalTTL == 0 && c.bus != nil { // an earlier expiry would cost a load, not a read from Redis
		p.LocalTTL = p.TTL
	}
	if limit := c.config.LocalBytes; c.budgetFor(p) != nil {
		p.LocalBytes = min(limit, cmp.Or(p.LocalBytes, limit))
	}
	return p
}

// budgetFor returns the limit that a cache shares with others, or nil. Other caches must not evict the only copies.
func (c *Client) budgetFor(p Policy) *local.Budget {
	if p.Authoritative && c.Local() {
		return nil
	}
	return c.budget
}

// newCore creates the engine for a policy whose defaults are filled in.
func newCore(s *settings, p Policy, parseKey func(string) (string, error), keys engine.Keys) (*core, error) {
	values := s.values
	c := &core{client: s.client, typed: s.typed, layout: keys.Layout, parseKey: parseKey, valueType: values.Type, notFound: values.NotFound}
	values.Transient, values.ShapeName = nil, store.ShapeNameOf(values.Type)
	for _, path := range s.values.Transient {
		if path == "" {
			return nil, option.Refuse("a path in Hooks.Transient", `""`, `must be a path as it is logged, such as ".Spec.Limit"`)
		}
		values.Transient = append(values.Transient, strings.Clone(path))
	}
	schema := p.Schema
	if p.LocalOnly { // placeholders do not depend on the type of the values
		values.ShapeName, schema = "placeholder", 0
	} else if s.defaultCodec {
		c.unsupported, values.KeepsNil = codec.UnsupportedByJSON(values.Type), values.Type == reflect.TypeFor[[]byte]()
	} else if s.codecErr != nil {
		return nil, s.codecErr
	} else if s.codecName != "" {
		values.ShapeName += "/" + s.codecName
	}
	localTTL, staleLocalTTL := p.LocalTTL, min(p.RetryAfter, max(0, p.LocalTTL))
	if s.client.Local() {
		localTTL = p.TTL // the local tier holds the only copy
	}
	c.policy, c.hasLoader = p, s.loader != nil
	rollout, err := c.rolloutOf(cmp.Or(p.Mode, ModeOn))
	if err != nil {
		return nil, err
	}
	c.Engine = engine.New(s.client.rt, s.name, engine.Policy{
		TTL: p.TTL, LocalTTL: localTTL, NegativeTTL: p.NegativeTTL, StaleTTL: p.StaleTTL, StaleLocalTTL: staleLocalTTL,
		LoadTimeout: p.LoadTimeout, SoftTimeout: p.SoftTimeout, RetryAfter: p.RetryAfter, Jitter: p.Jitter, RefreshAfter: p.RefreshAfter,
		LeaseTTL: p.LeaseTTL, LeaseWait: cmp.Or(p.LeaseWait, p.LoadTimeout), Hedge: p.LeaseWait == 0, ReplicaLag: p.ReplicaLag,
		Budget: s.client.budgetFor(p), LocalBytes: p.LocalBytes, LocalEntries: p.LocalEntries, MaxValueBytes: p.MaxValueBytes, CompressAbove: p.CompressAbove, Schema: schema,
		FallbackError: p.Fallback == FallbackError, FallbackStale: p.Fallback == FallbackStale, TrackDependencies: p.TrackDependencies,
		Authoritative: p.Authoritative, LocalOnly: p.LocalOnly,
		AuditRate: p.AuditRate, AuditLimit: cmp.Or(p.AuditLimit, defaultAuditLimit), AuditDelay: cmp.Or(p.AuditDelay, defaultAuditDelay),
		AuditReportOnly: p.AuditReportOnly,
	}, keys, values, s.loader)
	c.SetRollout(rollout)
	return c, nil
}
