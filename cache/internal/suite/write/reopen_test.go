package write

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// removal invalidates the key "k".
type removal func(context.Context, *Instance) error

func invalidateKey(ctx context.Context, i *Instance) error { return i.Invalidate(ctx, "k") }
func invalidateAll(ctx context.Context, i *Instance) error { return i.InvalidateAll(ctx) }

// A process does not receive its own messages, so it must tell the new cache itself.
func TestClose_LateChangesReachANewCacheOfTheSameName(t *testing.T) {
	// Each function changes "k" through the old cache, which it replaces before the change is sent.
	inTx := func(change removal) func(*testing.T, *Instance, func()) {
		return func(t *testing.T, old *Instance, replace func()) {
			ctx, finish := cache.InTx(t.Context())
			MustDo(t, change(ctx, old))
			replace()
			MustDo(t, finish())
		}
	}
	for name, change := range map[string]func(t *testing.T, old *Instance, replace func()){
		"Invalidate":    inTx(invalidateKey),
		"InvalidateAll": inTx(invalidateAll),
		"Update": func(t *testing.T, old *Instance, replace func()) {
			Must(old.Update(t.Context(), "k", func(context.Context) (string, error) {
				replace()
				return V2, nil
			}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := NewWorld(t)
			old := w.Instance(t, func(s *Setup) { s.Config.Heartbeat = time.Minute })
			MustDo(t, old.Set(t.Context(), "k", V1))

			reopened := new(Instance)
			change(t, old, func() {
				MustDo(t, old.Cache.Close())
				reopened.Cache = MustNew(t, old.Client, old.Name(), w.Load, cache.Policy{TTL: time.Hour})
				reopened.MustGetFrom(t, "k", V1, cache.TierRedis)
				reopened.MustGetFrom(t, "k", V1, cache.TierLocal)
				w.Put("k", V2)
			})
			reopened.MustGet(t, "k", V2)
		})
	}
}

// reopening is a process whose cache has the value V1 for "k", and whose invalidations Redis can refuse.
type reopening struct {
	*Instance // the latest cache
	closed    []*Instance
	setup     Setup
	refusing  atomic.Bool
	gate      atomic.Pointer[Gate]
}

func newReopening(t *testing.T, w *World, options ...func(*Setup)) *reopening {
	r := new(reopening)
	r.Instance = w.Instance(t, append(options, func(s *Setup) {
		s.Config.Heartbeat = time.Minute
		s.Hook = Interceptor(r.refuse)
		r.setup = *s
	})...)
	MustDo(t, r.Set(t.Context(), "k", V1))
	return r
}

func (r *reopening) refuse(cmd redis.Cmder) error {
	args := StringArgs(cmd)
	advancesEpoch := slices.Contains(args, "all")
	removesAuthoritative := slices.Contains(args, "first") || slices.Contains(args, "retry")
	invalidates := advancesEpoch || removesAuthoritative || slices.Contains(args, DeleteDigest())
	if !invalidates {
		return nil
	}
	if gate := r.gate.Swap(nil); gate != nil {
		_ = gate.Pass(context.Background()) // which fails only if its context ends
	}
	if r.refusing.Load() {
		return errors.New("refused")
	}
	return nil
}

// holdNext holds the next invalidation at the returned gate.
func (r *reopening) holdNext(t *testing.T) *Gate {
	gate := NewGate(t)
	r.gate.Store(gate)
	return gate
}

// reopen replaces the cache, and returns the error of its Close.
func (r *reopening) reopen(t *testing.T) error {
	err := r.Cache.Close()
	r.closed = append(r.closed, r.Instance)
	r.Instance = &Instance{Cache: MustNew(t, r.Client, r.Name(), r.setup.Loader, r.setup.Policy), Client: r.Client}
	return err
}

func (r *reopening) mustNotReturn(t *testing.T, value string) {
	t.Helper()
	for _, ctx := range []context.Context{t.Context(), cache.Consistent(t.Context())} {
		if got, err := r.Get(ctx, "k"); got == value {
			t.Errorf("Get returned %q, %v", got, err)
		}
	}
}

// awaitRetries lets Redis accept invalidations again, and waits until the closed caches have none left.
func (r *reopening) awaitRetries(t *testing.T) {
	r.refusing.Store(false)
	isPending := func(i *Instance) bool { return i.Stats().UnconfirmedKeys > 0 || i.Stats().Bypassed }
	Eventually(t, "the retries", func() bool { return !slices.ContainsFunc(r.closed, isPending) })
}

func (r *reopening) mustHaveNoRetry(t *testing.T) {
	t.Helper()
	if err := r.Client.Close(); err != nil {
		t.Errorf("a delete is still pending: %v", err)
	}
}

func liveObjectsWithoutLoader(s *Setup) {
	LocalOnly(s)
	WithoutLoader(s)
}

func invalidateAndReopen(t *testing.T, r *reopening, invalidate removal) {
	IsUnconfirmed(t, "the invalidation", invalidate(t.Context(), r.Instance))
	IsUnconfirmed(t, "Close", r.reopen(t))
}

func reopenDuringTransaction(t *testing.T, r *reopening, invalidate removal) {
	ctx, finish := cache.InTx(t.Context())
	MustDo(t, invalidate(ctx, r.Instance))
	MustDo(t, r.reopen(t))
	r.MustGet(t, "k", V1)
	IsUnconfirmed(t, "finish", finish())
}

// A process sees its own invalidation as soon as the call returns, even with an error.
func TestClose_NewCacheRespectsUnconfirmedInvalidations(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	withLoader := func(*Setup) {}
	for name, c := range map[string]struct {
		kind  func(*Setup)
		steps func(*testing.T, *reopening, removal)
	}{
		"loader":                     {withLoader, invalidateAndReopen},
		"no loader":                  {WithoutLoader, invalidateAndReopen},
		"authoritative":              {Authoritative, invalidateAndReopen},
		"loader in a transaction":    {withLoader, reopenDuringTransaction},
		"no loader in a transaction": {WithoutLoader, reopenDuringTransaction},
	} {
		for call, invalidate := range map[string]removal{"Invalidate": invalidateKey, "InvalidateAll": invalidateAll} {
			t.Run(name+"/"+call, func(t *testing.T) {
				t.Parallel()
				w := NewWorld(t)
				r, other := newReopening(t, w, c.kind), w.Instance(t, c.kind)
				r.refusing.Store(true)
				c.steps(t, r, invalidate)
				r.mustNotReturn(t, V1)
				other.MustGet(t, "k", V1)

				r.awaitRetries(t)
				r.mustNotReturn(t, V1)
				if got, _ := other.Get(cache.Consistent(t.Context()), "k"); got == V1 {
					t.Error("the invalidation has not reached Redis")
				}
			})
		}
	}
}

func TestClose_SetOfANewCacheCancelsAnUnconfirmedDelete(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	for name, kind := range map[string]func(*Setup){"no loader": WithoutLoader, "authoritative": Authoritative, "live objects": liveObjectsWithoutLoader} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newReopening(t, NewWorld(t), kind, Once)
			r.refusing.Store(true)
			invalidateAndReopen(t, r, invalidateKey)

			MustDo(t, r.Set(t.Context(), "k", V2))
			r.MustGet(t, "k", V2)
			r.mustHaveNoRetry(t)
		})
	}
}

func TestClose_LateUpdateCancelsAnUnconfirmedDelete(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	r := newReopening(t, NewWorld(t), WithoutLoader, Once)
	r.refusing.Store(true)
	IsUnconfirmed(t, "Invalidate", r.Invalidate(t.Context(), "k"))
	Must(r.Update(t.Context(), "k", func(context.Context) (string, error) {
		IsUnconfirmed(t, "Close", r.reopen(t))
		return V2, nil
	}))
	r.MustGet(t, "k", V2)
	r.mustHaveNoRetry(t)
}

func TestClose_LateTransactionRemovesALiveObjectOfTheNewCache(t *testing.T) {
	r := newReopening(t, NewWorld(t), liveObjectsWithoutLoader)
	ctx, finish := cache.InTx(t.Context())
	MustDo(t, r.Invalidate(ctx, "k"))
	MustDo(t, r.reopen(t))
	MustDo(t, r.Set(t.Context(), "k", V2))
	r.MustGet(t, "k", V2)
	MustDo(t, finish())
	r.mustNotReturn(t, V2)
}
