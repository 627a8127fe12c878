package engine

import (
	"cmp"
	"context"
	"sync/atomic"

	"github.com/go-nearside/nearside/cache/internal/store"
)

// Invalidate invalidates keys and returns one result for each. It takes ownership of the slice.
func (e *Engine) Invalidate(ctx context.Context, physical []string) []error {
	if len(physical) == 0 { // Submit would invalidate everything
		return nil
	}
	e.Counters.Invalidated.Add(uint64(len(physical)))
	return e.rt.Submit(e.Immediate(ctx), e.Pending, physical)
}

// InvalidateAll invalidates every key, and the indexes that cache failed lookups. The other entries of an index are
// checked against their rows.
func (e *Engine) InvalidateAll(ctx context.Context) error {
	e.Counters.InvalidatedAll.Add(1)
	err := e.rt.Submit(e.Immediate(ctx), e.Pending, nil)[0]
	for _, index := range e.openIndexes() {
		if index.policy.NegativeTTL != Off {
			err = cmp.Or(err, index.InvalidateAll(ctx))
		}
	}
	return err
}

func (e *Engine) evictInvalidated(encoded string) {
	hash := e.keys.Hash(encoded)
	e.rt.invalidated.add(hash)
	e.evict(hash)
}

// missHints holds the hashes of the keys that were invalidated since their last read, which will probably miss. A wrong
// hint, as after a collision or a Set, only makes one read use a more expensive command.
type missHints [missHintBits / 32]atomic.Uint32

const missHintBits = 1 << 18

func (h *missHints) bit(hash uint64) (word *atomic.Uint32, mask uint32) {
	return &h[hash%missHintBits/32], 1 << (hash % 32)
}

func (h *missHints) add(hash uint64) {
	word, mask := h.bit(hash)
	word.Or(mask)
}

// take removes a hash, and reports whether it was there.
func (h *missHints) take(hash uint64) bool {
	word, mask := h.bit(hash)
	return word.Load()&mask != 0 && word.And(^mask)&mask != 0
}

// keyTarget is the pending.Target for the keys of a cache.
type keyTarget struct{ e *Engine }

func (t keyTarget) Evict(physical []string) {
	if len(physical) == 0 {
		t.e.Validity.Epochs.Invalidate()
	}
	for _, key := range physical {
		t.e.evictInvalidated(key[len(t.e.keys.Prefix):])
	}
}

func (t keyTarget) Send(ctx context.Context, send store.Sender, physical []string, cutoffs []store.Cutoff) ([]store.Outcome, store.Outcome) {
	if len(physical) == 0 {
		epoch, err := t.e.Validity.Epochs.Advance(ctx, send, cutoffs != nil && cutoffs[0].Exact())
		return nil, store.Outcome{Err: err, At: int64(epoch)}
	}
	perKey, err := t.e.store.Delete(ctx, send, physical, cutoffs)
	for i := range perKey {
		if store.Applied(perKey[i].Err) {
			t.Evict(physical[i : i+1])
		}
	}
	return perKey, store.Outcome{Err: err}
}
