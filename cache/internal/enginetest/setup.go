package enginetest

import (
	"context"
	"encoding/json"
	"reflect"
	"strconv"
	"strings"
	"time"
	"unsafe"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/cache/internal/local"
)

// The defaults of a cache. Its local copies live as long as its entries.
const (
	TTL         = time.Minute
	NegativeTTL = 10 * time.Second
	LoadTimeout = 8 * time.Second
	LeaseTTL    = 3 * time.Second
	RetryAfter  = 2 * time.Second
	AuditDelay  = time.Second
)

// The settings of the options Stale and Lagging.
const (
	StaleTTL = 10 * time.Minute
	Lag      = 4 * time.Second
)

// BadKey cannot be encoded, and TooLarge exceeds Policy.MaxValueBytes.
var (
	BadKey   = strings.Repeat("k", keys.MaxBytes+1)
	TooLarge = strings.Repeat("v", 2000)
)

// Setup describes a cache.
type Setup struct {
	base.Config
	Loader loading.Loader
}

// Option changes a Setup.
type Option = func(*Setup)

// Setup returns the description of a cache that loads from the source.
func (w *World) Setup(name string, options ...Option) Setup {
	s := Setup{Loader: Func(w.Load)}
	s.Name = name
	s.Keys = w.textKeys(name)
	s.Values = valuesOf[string]()
	s.Policy = base.Policy{
		TTL: TTL, LocalTTL: TTL, NegativeTTL: NegativeTTL, Jitter: base.Off,
		StaleTTL: base.Off, StaleLocalTTL: RetryAfter, RetryAfter: RetryAfter, RefreshAfter: base.Off,
		LoadTimeout: LoadTimeout, SoftTimeout: base.Off, LeaseTTL: LeaseTTL, LeaseWait: LoadTimeout,
		LocalBytes: 1 << 20, LocalEntries: 1000, MaxValueBytes: 1000, CompressAbove: base.Off,
		AuditLimit: 1000, AuditDelay: AuditDelay,
	}
	for _, option := range options {
		option(&s)
	}
	s.HasLoader = s.Loader != nil
	return s
}

func (w *World) textKeys(name string) base.Keys {
	encoder, err := keys.New[string](namespace, name, nil)
	Is(w.t, err, nil)
	return base.Keys{
		Layout: encoder.Layout,
		Hash:   encoder.HashEncoded,
		Of:     func(row *base.Row) base.Key { return local.KeyOf[string](row) },
		Equal:  func(a, b base.Key) bool { return *a.(*string) == *b.(*string) },
		Encode: func(key base.Key) (string, uint64, error) { return encoder.Physical(*key.(*string)) },
		Decode: func(encoded string) (base.Key, bool) {
			key, ok := encoder.Decode(encoded)
			return &key, ok
		},
	}
}

func valuesOf[V any]() base.Values {
	return base.Values{
		Type:      reflect.TypeFor[V](),
		RowSize:   unsafe.Sizeof(local.Row[string, V]{}),
		ShapeName: "value",
		NewRow: func(key base.Key, from *base.Row) *base.Row {
			var value V
			if from != nil {
				value = *local.ValueOf[string, V](from)
			}
			return NewRow(*key.(*string), value)
		},
		Of:     func(row *base.Row) reflect.Value { return reflect.ValueOf(local.ValueOf[string, V](row)).Elem() },
		Encode: func(row *base.Row) ([]byte, error) { return json.Marshal(local.ValueOf[string, V](row)) },
		Decode: func(row *base.Row, payload []byte) error {
			return json.Unmarshal(payload, local.ValueOf[string, V](row))
		},
	}
}

// NewRow returns a row as a caller or a loader passes it.
func NewRow[V any](key string, value V) *base.Row {
	row := &local.Row[string, V]{Value: value}
	row.Key = key
	return &row.Entry
}

// None is the text of a row that is nil or negative.
const None = "(none)"

// Text returns the value of a row in a cache of strings.
func Text(row *base.Row) string {
	if row == nil || row.Negative {
		return None
	}
	return *local.ValueOf[string, string](row)
}

// Keys returns keys in the engine's form.
func Keys(texts ...string) (all []base.Key) {
	for _, text := range texts {
		all = append(all, &text)
	}
	return all
}

// Batch is a loader that gets all keys of a call.
type Batch func(ctx context.Context, keys []base.Key) loading.Loaded

// Load implements loading.Loader.
func (b Batch) Load(ctx context.Context, keys []base.Key) loading.Loaded { return b(ctx, keys) }

// Func returns a cache's own loader, which calls load for each key in turn.
func Func[V any](load func(ctx context.Context, key string) (V, error)) loading.Loader {
	return Batch(func(ctx context.Context, keys []base.Key) loading.Loaded {
		out := loading.Loaded{Results: make([]loading.Result, len(keys))}
		for i, key := range keys {
			value, err := load(ctx, *key.(*string))
			if err != nil {
				out.Results[i].Err = err
			} else {
				out.Results[i].Row = NewRow(*key.(*string), value)
			}
		}
		return out
	})
}

// Loading sets the loader, and the type of the values. It must precede the options that set hooks.
func Loading[V any](load func(ctx context.Context, key string) (V, error)) Option {
	return func(s *Setup) {
		s.Values = valuesOf[V]()
		s.Loader = Func(load)
	}
}

// Holding is Loading for a loader that returns zero values.
func Holding[V any]() Option {
	return Loading(func(context.Context, string) (zero V, err error) { return zero, nil })
}

// Each of these options turns one feature on or off.

func WithoutLoader(s *Setup) { s.Loader = nil }
func WithoutLocal(s *Setup)  { s.Policy.LocalTTL = base.Off }
func LocalOnly(s *Setup)     { s.LocalOnly = true }
func Tracked(s *Setup)       { s.TrackDependencies = true }
func Stale(s *Setup)         { s.Policy.StaleTTL = StaleTTL }
func Lagging(s *Setup)       { s.Policy.ReplicaLag = Lag }
func Refreshing(s *Setup)    { s.Policy.RefreshAfter = 0.5 }

// Authoritative also removes the loader.
func Authoritative(s *Setup) {
	s.Loader = nil
	s.Authoritative = true
}

// Tagged reads tags from the text after "|". The tag "" makes the hook fail.
func Tagged(s *Setup) {
	s.Values.Tags = func(row *base.Row) []string {
		_, tags, found := strings.Cut(Text(row), "|")
		if !found {
			return nil
		}
		return strings.Split(tags, ",")
	}
}

// Versioned reads a version from the digit after "@".
func Versioned(s *Setup) {
	s.Values.Version = func(row *base.Row) uint64 {
		_, rest, _ := strings.Cut(Text(row), "@")
		version, _ := strconv.ParseUint(rest[:min(1, len(rest))], 10, 64)
		return version
	}
}

// Colliding gives all keys the same hash.
func Colliding(s *Setup) {
	encode := s.Keys.Encode
	s.Keys.Hash = func(string) uint64 { return 1 }
	s.Keys.Encode = func(key base.Key) (string, uint64, error) {
		physical, _, err := encode(key)
		return physical, 1, err
	}
}

// FailingDecode makes the codec fail to decode any value.
func FailingDecode(s *Setup) {
	s.Values.Decode = func(*base.Row, []byte) error { return ErrInjected }
}

// FailingEncode makes the codec fail to encode any value.
func FailingEncode(s *Setup) {
	s.Values.Encode = func(*base.Row) ([]byte, error) { return nil, ErrInjected }
}

// WithSchema sets Policy.Schema.
func WithSchema(schema uint16) Option { return func(s *Setup) { s.Policy.Schema = schema } }
