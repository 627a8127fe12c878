package cache

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"
	"unsafe"

	"github.com/go-nearside/nearside/cache/internal/engine"
	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	"github.com/go-nearside/nearside/cache/internal/engine/reading"
	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/internal/cachehook"
	"github.com/go-nearside/nearside/internal/codec"
	"github.com/go-nearside/nearside/internal/deepcopy"
	"github.com/go-nearside/nearside/internal/hook"
	"github.com/go-nearside/nearside/internal/option"
)

// build returns a cache that is not registered with its client.
func build[K comparable, V any](client *clientState, name string, loader Loader[K, V], policy Policy, hooks ...Hooks[K, V]) (*typedCache[K, V], error) {
	var h Hooks[K, V]
	if len(hooks) > 0 {
		h = hooks[0]
	}
	coder := h.Codec
	if coder == nil {
		coder = codec.Default[V]()
	}

	c := &typedCache[K, V]{clone: h.Clone, notFound: notFoundError(h.NotFoundError)}
	if h.Clone == nil && !policy.LocalOnly {
		c.copier = deepcopy.For[V]()
	}
	c.handle.impl = c
	c.keyed.normalize = h.Normalize

	s := settings{
		client:       client,
		name:         name,
		policy:       policy,
		hooks:        len(hooks),
		values:       untypedValues(coder, h),
		defaultCodec: h.Codec == nil,
		typed:        &c.handle,
	}
	if loader != nil {
		s.loader = batchLoader[K, V](normalizing(loader, h.Normalize))
	}
	s.codecName, s.codecErr = codec.NameOf(coder)
	err := c.keyed.init(&s, h.Key, h.BackgroundContext)
	c.core = c.keyed.core
	c.handle.cacheHook = hook.New[cachehook.Cache](c.core)
	return c, err
}

// untypedValues adapts a codec and the hooks for values to the engine.
func untypedValues[K comparable, V any](coder Codec[V], h Hooks[K, V]) base.Values {
	values := base.Values{
		Type:      reflect.TypeFor[V](),
		RowSize:   unsafe.Sizeof(local.Row[K, V]{}),
		NotFound:  recognizer(h.NotFound, h.NotFoundError),
		Transient: h.Transient,
		NewRow: func(key base.Key, from *base.Row) *base.Row {
			row := new(local.Row[K, V])
			row.Key = *key.(*K)
			if from != nil {
				row.Value = *local.ValueOf[K, V](from)
				row.InheritDecoded(from)
			}
			return &row.Entry
		},
		Of:     func(row *base.Row) reflect.Value { return reflect.ValueOf(local.ValueOf[K, V](row)).Elem() },
		Encode: func(row *base.Row) ([]byte, error) { return coder.Append(nil, *local.ValueOf[K, V](row)) },
		Decode: func(row *base.Row, payload []byte) (err error) {
			*local.ValueOf[K, V](row), err = coder.Decode(payload)
			return err
		},
	}
	if h.Clone != nil {
		values.Clone = func(row *base.Row) { *local.ValueOf[K, V](row) = h.Clone(*local.ValueOf[K, V](row)) }
	}
	if h.Version != nil {
		values.Version = func(row *base.Row) uint64 { return h.Version(*local.ValueOf[K, V](row)) }
	}
	if h.Equal != nil {
		values.Equal = func(a, b *base.Row) bool { return h.Equal(*local.ValueOf[K, V](a), *local.ValueOf[K, V](b)) }
	}
	if h.Cost != nil {
		values.Cost = func(row *base.Row) int64 { return h.Cost(*local.ValueOf[K, V](row)) }
	}
	if h.TTLFor != nil {
		values.TTLFor = func(row *base.Row) time.Duration { return h.TTLFor(*local.KeyOf[K](row), *local.ValueOf[K, V](row)) }
	}
	if h.ExpiresAt != nil {
		values.ExpiresAt = func(row *base.Row) time.Time { return h.ExpiresAt(*local.KeyOf[K](row), *local.ValueOf[K, V](row)) }
	}
	if h.Tags != nil {
		values.Tags = func(row *base.Row) []string { return h.Tags(*local.KeyOf[K](row), *local.ValueOf[K, V](row)) }
	}
	return values
}

func newRow[K comparable, V any](key K, value V) *base.Row {
	row := &local.Row[K, V]{Value: value}
	row.Key = key
	return &row.Entry
}

// settings are the arguments of New without their types.
type settings struct {
	client       *clientState
	name         string
	policy       Policy
	hooks        int // how many were passed
	loader       loading.Loader
	values       base.Values
	defaultCodec bool
	codecName    string // empty unless the codec comes from NewCodec
	codecErr     error
	typed        Untyped

	// These fields are set by keyed.init.
	keys       base.Keys
	parseKey   func(text string) (encoded string, err error)
	normalizes bool
	newOp      func() *reading.Op
}

const maxNameBytes = 200

// check rejects the arguments that contradict each other.
func (s *settings) check() error {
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
	case s.policy.waits() && s.client.hidesNodes():
		return option.Refuse("the Redis client", "a wrapper", "must be a *redis.Client or *redis.ClusterClient with Policy.WaitReplicas or WaitAOF, so that the wait reaches the node of the write")
	case s.policy.LocalOnly && !s.defaultCodec:
		return option.Refuse("Hooks.Codec", "set", "must be nil with Policy.LocalOnly, because the values are never encoded")
	case s.policy.LocalOnly && s.values.Version != nil && !s.client.Local():
		return option.Refuse("Hooks.Version", "set", "must be nil with Policy.LocalOnly, because Redis has no value whose version it could compare")
	case s.policy.AuditRate > 0 && s.loader == nil:
		return option.Refuse("Policy.AuditRate", s.policy.AuditRate, needsLoader)
	case s.policy.AuditRate > 0 && s.policy.LocalOnly && s.values.Equal == nil:
		return option.Refuse("Hooks.Equal", "nil", "is required to audit a cache with Policy.LocalOnly, because the values are never encoded")
	}
	return option.Printable("the name", s.name)
}

// init creates the key encoder and the core of a cache.
func (k *keyed[K]) init(s *settings, encode func([]byte, K) ([]byte, error), background func(context.Context, K) context.Context) error {
	if err := s.check(); err != nil {
		return err
	}
	s.name = strings.Clone(s.name)
	policy, err := s.client.adapt(s.policy).withDefaults()
	if err != nil {
		return err
	}

	k.keys, err = keys.New(s.client.config.Namespace, s.name, encode)
	if err != nil {
		return err
	}
	k.keys.NormalizeText(k.normalize)
	if policy.HashKeys {
		k.keys = k.keys.Hashed()
	}

	s.keys = k.untypedKeys()
	s.keys.Hooked = encode != nil || policy.HashKeys
	s.parseKey = k.keys.FromText
	s.normalizes = k.normalize != nil
	s.newOp = allocateOp[K]
	if background != nil {
		s.values.BackgroundContext = func(ctx context.Context, key base.Key) context.Context { return background(ctx, *key.(*K)) }
	}
	k.core, err = newCore(s, policy)
	return err
}

// untypedKeys adapts the key encoder to the engine.
func (k *keyed[K]) untypedKeys() base.Keys {
	return base.Keys{
		Layout: k.keys.Layout,
		Hash:   k.keys.HashEncoded,
		Of:     func(row *base.Row) base.Key { return local.KeyOf[K](row) },
		Equal:  func(a, b base.Key) bool { return *a.(*K) == *b.(*K) },
		Encode: func(key base.Key) (string, uint64, error) { return k.keys.Physical(*key.(*K)) },
		Decode: func(encoded string) (base.Key, bool) {
			key, ok := k.keys.Decode(encoded)
			return &key, ok
		},
	}
}

// allocateOp returns an Op that shares its allocation with its key.
func allocateOp[K comparable]() *reading.Op {
	op := new(struct {
		reading.Op
		key K
	})
	op.Key = &op.key
	return &op.Op
}

// adapt fills in the defaults of a policy that depend on the client.
func (c *clientState) adapt(p Policy) Policy {
	if p.LocalOnly && p.LocalTTL == 0 && c.bus != nil { // an earlier expiry would cost a load, not a read from Redis
		p.LocalTTL = p.TTL
	}
	if limit := c.config.LocalBytes; c.budgetFor(p) != nil {
		p.LocalBytes = min(limit, cmp.Or(p.LocalBytes, limit))
	}
	return p
}

// hidesNodes reports whether it is unknown which server a command reaches.
func (c *clientState) hidesNodes() bool {
	return !c.Local() && !c.redis.Topology.SingleAddress && !c.redis.Topology.Clustered
}

// budgetFor returns the limit that a cache shares with others, or nil. Other caches must not evict the only copies.
func (c *clientState) budgetFor(p Policy) *local.Budget {
	if p.Authoritative && c.Local() {
		return nil
	}
	return c.budget
}

// newCore creates the engine for a policy whose defaults are filled in.
func newCore(s *settings, p Policy) (*core, error) {
	values, err := s.storedValues(p)
	if err != nil {
		return nil, err
	}
	rollout, err := rolloutOf(cmp.Or(p.Mode, ModeOn), p.Authoritative, s.loader != nil)
	if err != nil {
		return nil, err
	}

	c := &core{client: s.client, typed: s.typed, policy: p, loader: s.loader, parseKey: s.parseKey, normalizes: s.normalizes}
	if s.defaultCodec && !p.LocalOnly {
		c.unsupported = codec.UnsupportedByJSON(values.Type)
	}
	config := base.Config{
		Name:              s.name,
		Policy:            s.client.enginePolicy(p),
		Keys:              s.keys,
		Values:            values,
		HasLoader:         s.loader != nil,
		Authoritative:     p.Authoritative,
		GrantsAccess:      p.Access == GrantsAccess,
		DeniesAccess:      p.Access == DeniesAccess,
		LocalOnly:         p.LocalOnly,
		TrackDependencies: p.TrackDependencies,
	}
	c.Engine = engine.New(s.client.rt, config, s.loader, s.newOp)
	c.Modes.Set(rollout)
	c.repair = s.client.repairer.NewCache(c.Engine)
	return c, nil
}

// storedValues returns s.values with the fields that describe how the values are stored.
func (s *settings) storedValues(p Policy) (base.Values, error) {
	values := s.values
	values.Transient = nil
	for _, path := range s.values.Transient {
		if path == "" {
			return values, option.Refuse("a path in Hooks.Transient", `""`, `must be a path as it is logged, such as ".Spec.Limit"`)
		}
		values.Transient = append(values.Transient, strings.Clone(path))
	}

	if p.LocalOnly { // placeholders do not depend on the type of the values
		values.ShapeName = "placeholder"
		return values, nil
	}

	values.ShapeName = frame.ShapeNameOf(values.Type)
	values.ShapeAlias = frame.AliasOf(values.Type)
	values.CodecName = s.codecName
	if s.codecName != "" {
		values.ShapeName += "/" + s.codecName
		values.ShapeAlias += "/" + s.codecName
	}
	isBytes := values.Type == reflect.TypeFor[[]byte]()
	isRaw := isBytes || values.Type == reflect.TypeFor[string]()
	values.KeepsNil = s.defaultCodec && isBytes
	values.JSON = s.defaultCodec && !isRaw
	if !isRaw {
		values.Structure = codec.Structure(values.Type, s.codecName, slices.Sorted(slices.Values(values.Transient)))
	}
	return values, s.codecErr
}

// enginePolicy converts a policy whose defaults are filled in.
func (c *clientState) enginePolicy(p Policy) base.Policy {
	converted := base.Policy{
		TTL:         p.TTL,
		LocalTTL:    p.LocalTTL,
		NegativeTTL: p.NegativeTTL,
		Jitter:      p.Jitter,

		StaleTTL:      p.StaleTTL,
		StaleLocalTTL: min(p.RetryAfter, max(0, p.LocalTTL)),
		RetryAfter:    p.RetryAfter,
		RefreshAfter:  p.RefreshAfter,
		FallbackError: p.Fallback == FallbackError,
		FallbackStale: p.Fallback == FallbackStale,

		LoadTimeout: p.LoadTimeout,
		SoftTimeout: p.SoftTimeout,
		LeaseTTL:    p.LeaseTTL,
		LeaseWait:   cmp.Or(p.LeaseWait, p.LoadTimeout),
		Hedge:       p.LeaseWait == 0,
		ReplicaLag:  p.ReplicaLag,

		Budget:        c.budgetFor(p),
		LocalBytes:    p.LocalBytes,
		LocalEntries:  p.LocalEntries,
		MaxValueBytes: p.MaxValueBytes,
		CompressAbove: p.CompressAbove,
		Schema:        p.Schema,

		WaitReplicas: int(p.WaitReplicas),
		WaitAOF:      p.WaitAOF,

		AuditRate:       p.AuditRate,
		AuditLimit:      cmp.Or(p.AuditLimit, defaultAuditLimit),
		AuditDelay:      cmp.Or(p.AuditDelay, defaultAuditDelay),
		AuditReportOnly: p.AuditReportOnly,
	}
	if c.Local() {
		converted.LocalTTL = p.TTL // the local tier holds the only copy
	}
	if p.LocalOnly {
		converted.Schema = 0 // placeholders do not depend on it
	}
	return converted
}

// newCanary returns the unregistered cache that Check writes to.
func (c *clientState) newCanary() (*typedCache[string, string], error) {
	canary, err := build[string, string](c, keys.CanaryName, nil, Policy{TTL: time.Minute, LocalTTL: Off, Fallback: FallbackError})
	if err != nil {
		return nil, err
	}
	canary.core.Tiers.Pending.Disposable = true // no key is used twice
	return canary, nil
}
