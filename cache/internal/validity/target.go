package validity

import (
	"context"

	"github.com/go-nearside/nearside/cache/internal/pending"
	"github.com/go-nearside/nearside/cache/internal/store"
)

// KeyTarget is the pending.Target for the keys of one cache.
type KeyTarget struct {
	Scope *Scope
	// EvictKey invalidates an encoded key in this process.
	EvictKey func(encoded string)
}

// Evict implements pending.Target.
func (t KeyTarget) Evict(physical []string) {
	epochs := &t.Scope.Epochs
	if len(physical) == 0 {
		epochs.Invalidate()
	}
	for _, key := range physical {
		t.EvictKey(key[len(epochs.Redis.Prefix):])
	}
}

// Send implements pending.Target.
func (t KeyTarget) Send(ctx context.Context, do store.Sender, physical []string, cutoffs []store.Cutoff) ([]store.Outcome, store.Outcome) {
	epochs := &t.Scope.Epochs
	if len(physical) == 0 {
		mode := store.EpochAll
		if cutoffs != nil && cutoffs[0].Exact() {
			mode = store.EpochRestore
		}
		epoch, err := epochs.Advance(ctx, do, mode)
		return nil, store.Outcome{Err: err, At: int64(epoch)}
	}
	perKey, err := epochs.Redis.Remove(ctx, do, physical, cutoffs)
	for i := range perKey {
		if pending.Confirmed(perKey[i].Err) {
			t.Evict(physical[i : i+1])
		}
	}
	return perKey, store.Outcome{Err: err}
}
