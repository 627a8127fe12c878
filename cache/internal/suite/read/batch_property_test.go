package read

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"pgregory.net/rapid"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// batchRows is a source that records, for each version of a row, whether the row existed.
type batchRows struct {
	mu     sync.Mutex
	states map[string][]bool // guarded by mu
	floors map[string]int    // guarded by mu; the minimum version after the last completed Invalidate
}

// The keys are similar, to expose any that is built by joining others.
var batchKeys = []string{"a", "b", "a b", "ab", "a,b", "b a", "never there"}

func batchText(key string, version int) string { return fmt.Sprintf("%q of version %d", key, version) }

// commit writes or deletes each row, and returns the new versions.
func (r *batchRows) commit(keys []string) map[string]int {
	r.mu.Lock()
	defer r.mu.Unlock()
	versions := map[string]int{}
	for _, key := range keys {
		there := key != batchKeys[6] && (len(r.states[key])+len(key))%3 != 0
		r.states[key] = append(r.states[key], there)
		versions[key] = len(r.states[key]) - 1
	}
	return versions
}

// acknowledge records that an Invalidate of the given versions has returned.
func (r *batchRows) acknowledge(versions map[string]int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for key, version := range versions {
		r.floors[key] = max(r.floors[key], version)
	}
}

func (r *batchRows) promised() map[string]int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.floors)
}

func (r *batchRows) load(_ context.Context, keys []string) (map[string]string, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	rows := map[string]string{}
	for _, key := range keys {
		if last := len(r.states[key]) - 1; r.states[key][last] {
			rows[key] = batchText(key, last)
		}
	}
	return rows, nil
}

// check verifies that each key has a state that the source had at or after the promised version.
func (r *batchRows) check(keys []string, got map[string]string, err error, promised map[string]int) error {
	if err != nil {
		return fmt.Errorf("unexpected error with a healthy source: %w", err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	asked := map[string]bool{}
	for _, key := range keys {
		asked[key] = true
		value, found := got[key]
		ok := false
		for version := promised[key]; version < len(r.states[key]); version++ {
			there := r.states[key][version]
			ok = ok || there == found && (!found || value == batchText(key, version))
		}
		if !ok {
			return fmt.Errorf("%q is %q, %v; want version %d or later of %v", key, value, found, promised[key], r.states[key])
		}
	}
	for key := range got {
		if !asked[key] {
			return fmt.Errorf("unrequested key %q", key)
		}
	}
	return nil
}

// batchAction is one action of a history. Its keys may repeat.
type batchAction struct {
	what string
	keys []string
}

// batchActions operate on two processes that share a Redis; "here" connects through a proxy. Each returns an
// error for an invalid result.
var batchActions = map[string]func(ctx context.Context, w *batchWorld, keys []string) error{
	"get many":      func(ctx context.Context, w *batchWorld, keys []string) error { return w.getMany(ctx, w.here, keys) },
	"get many more": func(ctx context.Context, w *batchWorld, keys []string) error { return w.getMany(ctx, w.here, keys) },
	"get each": func(ctx context.Context, w *batchWorld, keys []string) error {
		for _, key := range keys {
			promised, got := w.promised(), map[string]string{}
			r, err := w.here.GetResult(ctx, key)
			if err == nil {
				got[key] = r.Value
			} else if errors.Is(err, cache.ErrNotFound) {
				err = nil
			}
			if err := w.check([]string{key}, got, err, promised); err != nil {
				return err
			}
		}
		return nil
	},
	"leave in Redis": func(ctx context.Context, w *batchWorld, keys []string) error {
		_, err := w.there.GetMany(ctx, keys)
		return err
	},
	"commit": func(_ context.Context, w *batchWorld, keys []string) error { w.commit(keys); return nil },
	"commit and invalidate": func(ctx context.Context, w *batchWorld, keys []string) error {
		versions := w.commit(keys)
		_ = w.here.Invalidate(ctx, keys...) // the guarantee also holds after an error
		w.acknowledge(versions)
		return nil
	},
	"commit and invalidate with a short deadline": func(ctx context.Context, w *batchWorld, keys []string) error {
		ctx, cancel := context.WithCancel(ctx)
		cancel()
		versions := w.commit(keys)
		_ = w.here.Invalidate(ctx, keys...)
		w.acknowledge(versions)
		return nil
	},
	"commit and invalidate elsewhere": func(ctx context.Context, w *batchWorld, keys []string) error {
		w.commit(keys)
		return w.there.Invalidate(ctx, keys...)
	},
	"forget": func(_ context.Context, w *batchWorld, _ []string) error { DropLocal(w.clients[0]); return nil },
	"cut":    func(_ context.Context, w *batchWorld, _ []string) error { w.proxy.Cut(); return nil },
	"freeze replies": func(_ context.Context, w *batchWorld, _ []string) error {
		w.proxy.Freeze(redistest.ToClient)
		return nil
	},
	"freeze requests": func(_ context.Context, w *batchWorld, _ []string) error {
		w.proxy.Freeze(redistest.ToServer)
		return nil
	},
	"thaw":           func(_ context.Context, w *batchWorld, _ []string) error { w.proxy.Thaw(); return nil },
	"thaw once more": func(_ context.Context, w *batchWorld, _ []string) error { w.proxy.Thaw(); return nil },
}

// batchWorld is one source and one Redis with two processes.
type batchWorld struct {
	*batchRows
	proxy       *redistest.Proxy
	clients     []*cache.Client // for here and there
	here, there *cache.Cache[string, string]
}

func (w *batchWorld) getMany(ctx context.Context, rows *cache.Cache[string, string], keys []string) error {
	promised := w.promised()
	got, err := rows.GetMany(ctx, keys)
	return w.check(keys, got, err, promised)
}

// newBatchWorld opens two processes with 20 ms timeouts.
func newBatchWorld(namespace string, proxy *redistest.Proxy, here, there redis.UniversalClient) (w *batchWorld, closeAll func() error, err error) {
	w = &batchWorld{batchRows: &batchRows{states: map[string][]bool{}, floors: map[string]int{}}, proxy: proxy}
	w.commit(batchKeys)
	const soon = 20 * time.Millisecond
	policy := cache.Policy{
		TTL: time.Hour, LocalTTL: time.Hour, NegativeTTL: time.Hour, LeaseTTL: 100 * time.Millisecond, LeaseWait: 50 * time.Millisecond, LocalEntries: 100,
	}
	closeAll = func() (err error) {
		for _, client := range w.clients {
			if e := client.Close(); e != nil {
				err = e
			}
		}
		return err
	}
	for i, rdb := range []redis.UniversalClient{here, there} {
		budget := []time.Duration{soon, Patience}[i]
		client, err := cache.Open(rdb, cache.Config{
			Namespace: namespace, ReadBudget: budget, WriteBudget: budget, Heartbeat: cache.Off, Logger: slog.New(slog.DiscardHandler),
		})
		if err != nil {
			return nil, closeAll, err
		}
		w.clients = append(w.clients, client)
		rows, err := cache.New(client, "row", w.load, policy)
		if err != nil {
			return nil, closeAll, err
		}
		if i == 0 {
			w.here = rows
		} else {
			w.there = rows
		}
	}
	return w, closeAll, nil
}

// settle ends the faults, invalidates all keys, and checks that no tier serves an old value afterward.
func (w *batchWorld) settle(ctx context.Context) error {
	w.proxy.Thaw()
	versions := w.commit(batchKeys)
	var err error
	if !redistest.Within(Patience, func() bool { err = w.here.Invalidate(ctx, batchKeys...); return err == nil }) {
		return fmt.Errorf("no delete was confirmed by a healthy Redis: %w", err)
	}
	w.acknowledge(versions)
	DropLocal(w.clients[1]) // it has no bus, so it received no invalidation
	for _, rows := range []*cache.Cache[string, string]{w.there, w.here, w.there} {
		if err := w.getMany(ctx, rows, batchKeys); err != nil {
			return fmt.Errorf("after settling: %w", err)
		}
	}
	return nil
}

// A batch returns what single Gets could have returned, for any placement of its keys in the tiers and any
// concurrent invalidations and faults.
func TestGetMany_MatchesSingleGets_Long(t *testing.T) {
	redistest.Slow(t)
	server := redistest.Shared(t)
	proxy := redistest.NewProxy(t, server.Addr())
	here := server.Client(t, func(o *redis.Options) { o.Addr, o.DialerRetries = proxy.Addr(), 1 })
	there, prefix, histories := server.Client(t), server.Prefix(t), 0

	names := slices.Sorted(maps.Keys(batchActions))
	action := rapid.Custom(func(t *rapid.T) batchAction {
		return batchAction{
			rapid.SampledFrom(names).Draw(t, "what"),
			rapid.SliceOfN(rapid.SampledFrom(batchKeys), 0, 12).Draw(t, "keys"),
		}
	})
	// The actions within one step run concurrently.
	history := rapid.SliceOfN(rapid.SliceOfN(action, 1, 4), 1, 12)
	rapid.Check(t, func(check *rapid.T) {
		steps := history.Draw(check, "history")
		histories++
		w, closeAll, err := newBatchWorld(fmt.Sprintf("%s%d", prefix, histories), proxy, here, there)
		defer func() {
			proxy.Thaw()
			if err := closeAll(); err != nil {
				check.Errorf("close: %v", err)
			}
		}()
		if err != nil {
			check.Fatal(err)
		}
		for n, step := range steps {
			errs := make([]error, len(step))
			var all sync.WaitGroup
			for i, a := range step {
				all.Go(func() { errs[i] = batchActions[a.what](t.Context(), w, a.keys) })
			}
			all.Wait()
			for i, err := range errs {
				if err != nil {
					check.Fatalf("step %d, %s %q: %v", n, step[i].what, step[i].keys, err)
				}
			}
		}
		if err := w.settle(t.Context()); err != nil {
			check.Fatal(err)
		}
	})
}
