package validity

import (
	"context"

	"github.com/go-nearside/nearside/cache/internal/pending"
	"github.com/go-nearside/nearside/cache/internal/remote"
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
func (t KeyTarget) Send(ctx context.Context, do remote.Sender, physical []string, cutoffs []remote.Cutoff) ([]remote.Outcome, remote.Outcome) {
	epochs := &t.Scope.Epochs
	if len(physical) == 0 {
		mode := remote.EpochAll
		if cutoffs != nil && cutoffs[0].Exact() {
			mode = remote.EpochRestore
		}
		epoch, err := epochs.Advance(ctx, do, mode)
		return nil, remote.Outcome{Err: err, At: int64(epoch)}
	}
	perKey, err := epochs.Redis.Remove(ctx, do, physical, cutoffs)
	for i := range perKey {
		if pending.Confirmed(perKey[i].Err) {
			t.Evict(physical[i : i+1])
		}
	}
	return perKey, remote.Outcome{Err: err}
}
