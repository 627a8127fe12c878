package history

import (
	"context"
	"encoding/json"
	"math/rand/v2"
	"path"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// nested is a cache without a loader whose values are copied from another cache, through an index.
type nested struct {
	*local
	inner, outer *cache.Cache[string, string]
	index        *cache.Index[string, string, string]
}

func (w *world) nest(t *testing.T, in *local) *nested {
	open := func(name string, loader cache.Loader[string, string], lag time.Duration) *cache.Cache[string, string] {
		policy := in.rows.Policy()
		policy.ReplicaLag = lag
		c, err := cache.New(in.client, name, loader, policy, cache.Hooks[string, string]{
			Tags:  func(key, _ string) []string { return []string{name + key} },
			Codec: cache.NewCodec[string]("json", json.Marshal, json.Unmarshal),
		})
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	n := &nested{local: in, inner: open("inner", w.source.load, ttl), outer: open("outer", nil, cache.Off)}
	var err error
	if n.index, err = cache.NewIndex(n.inner, "key", func(_ context.Context, key string) (string, error) { return key, nil }, path.Dir); err != nil {
		t.Fatal(err)
	}
	return n
}

func (n *nested) getOuter(ctx context.Context, key string) (string, error) {
	return n.outer.Fetch(ctx, key, func(ctx context.Context) (string, error) { return n.index.Get(ctx, key) })
}

// readConsistently requires every confirmed version, with no allowance for message delays.
func (w *world) readConsistently(ctx context.Context, n *nested, plain, nestedKeys []string, random *rand.Rand) {
	for ctx.Err() == nil {
		keys, get := plain, n.get
		switch random.IntN(3) {
		case 0:
			keys, get = nestedKeys, n.getOuter
		case 1:
			get = func(ctx context.Context, key string) (string, error) {
				values, err := n.getMany(ctx, []string{key, "missing"})
				return values[key], err
			}
		}
		key := keys[random.IntN(len(keys))]
		q := w.check.askRedis(key)
		q.instance = "a consistent read of " + n.name()
		if v, err := get(cache.Consistent(ctx), key); err == nil {
			w.check.answer(q, v)
		} else if ctx.Err() == nil {
			w.check.failed(q, err)
		}
		time.Sleep(time.Millisecond)
	}
}

// transact invalidates before the commit and in the wrong order, and rebuilds with ordinary reads.
func (w *world) transact(ctx context.Context, n *nested, keys []string, random *rand.Rand) {
	for ctx.Err() == nil {
		key := keys[random.IntN(len(keys))]
		tx, finish := cache.InTx(ctx)
		for _, c := range []*cache.Cache[string, string]{n.outer, n.inner} {
			switch random.IntN(5) {
			case 0:
				c.InvalidateAll(tx)
			case 1, 2:
				n.client.InvalidateTags(tx, c.Name()+key)
			default:
				c.Set(tx, key, "uncommitted")
			}
		}
		_, version, err := w.commit(ctx, key)
		if era := w.check.now(); finish() == nil && err == nil {
			w.check.confirm(era, key, version)
		}
		for range 10 {
			n.getOuter(ctx, keys[random.IntN(len(keys))])
			time.Sleep(2 * time.Millisecond)
		}
	}
}
