package store

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/internal/transport"
)

// A primary that accepts no writes accepts no invalidations, so neither its entries nor their local copies can be trusted. The
// circuit breaker misses that while reads are answered. The marks of package rollback reveal it, once per heartbeat.

// maxFailedWrites is the number of consecutive failures from which a primary counts as unwritable.
const maxFailedWrites = 3

// writability holds the primaries whose latest writes have failed. The zero value is ready to use.
type writability struct {
	unwritable, refusing atomic.Int32 // the numbers of such primaries; written under mu

	mu       sync.Mutex
	failures map[string]failedWrites // guarded by mu; by the key of the marks
}

// failedWrites describes the failures since the last write that a primary has accepted.
type failedWrites struct {
	count    int
	refusals int   // those at which it answered reads; the end of any outage can look like one
	refusal  error // the latest
}

func (f failedWrites) plus(refusal error) failedWrites {
	f.count++
	if refusal != nil {
		f.refusals++
		f.refusal = refusal
	}
	return f
}

func (f failedWrites) isUnwritable() bool { return f.count >= maxFailedWrites }
func (f failedWrites) isRefusing() bool   { return f.refusals >= maxFailedWrites }

// record reports whether the primary has become unwritable, or has begun to refuse writes.
func (w *writability) record(marksKey string, accepted bool, refusal error) (worse bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.failures == nil {
		w.failures = map[string]failedWrites{}
	}
	before := w.failures[marksKey]
	now := before.plus(refusal)
	if accepted {
		now = failedWrites{}
		delete(w.failures, marksKey)
	} else {
		w.failures[marksKey] = now
	}

	unwritable := change(before.isUnwritable(), now.isUnwritable())
	refusing := change(before.isRefusing(), now.isRefusing())
	w.unwritable.Add(unwritable)
	w.refusing.Add(refusing)
	return unwritable > 0 || refusing > 0
}

func change(before, now bool) int32 {
	switch {
	case before == now:
		return 0
	case now:
		return 1
	}
	return -1
}

// NoteMarked records that the primary of a key of MarksKeys has accepted a write, or is gone.
func (r *Redis) NoteMarked(marksKey string) { r.writes.record(marksKey, true, nil) }

// NoteUnmarked records that it has not stored a mark, because of err unless that is nil. Its own commands have the given timeout.
// It reports whether the local tiers must be read again.
func (r *Redis) NoteUnmarked(ctx context.Context, marksKey string, err error, timeout time.Duration) (distrust bool) {
	unused := keys.NewLayout(r.Namespace, keys.CanaryName).UnusedKey(marksKey)
	try := func(c *transport.Command) error {
		if err := r.Write.DoAside(ctx, timeout, c); err != nil {
			return err
		}
		return c.Err()
	}

	if err == nil || refusesWrite(err) { // that may concern only the marks
		err = try(deleteScript.Command(ctx, unused, "", ""))
	}
	var refusal error
	switch {
	case refusesWrite(err):
		refusal = err
	case transport.Classify(err) == transport.Timeout && !transport.DialFailed(err):
		paused := try(transport.NewCommand(ctx, "getrange", unused, 0, 0)) == nil
		if paused {
			refusal = err
		}
	}
	return r.writes.record(marksKey, err == nil, refusal)
}

// refusesWrite reports whether an error is the reply of a server that may still answer reads.
func refusesWrite(err error) bool {
	switch transport.Classify(err) {
	case transport.ReadOnly, transport.MasterDown, transport.Denied, transport.Reply:
		return true
	}
	return false
}

func (r *Redis) Unwritable() bool { return r.writes.unwritable.Load() > 0 }

func (r *Redis) RefusesWrites(ctx context.Context, key string) bool {
	if r.writes.refusing.Load() == 0 {
		return false
	}
	if !r.Topology.Clustered {
		return true
	}
	tag, _ := r.Read.PrimaryTagOf(ctx, key)
	r.writes.mu.Lock()
	defer r.writes.mu.Unlock()
	return tag == "" || r.writes.failures[keys.MarksKey(r.Namespace, tag)].isRefusing()
}

// Refusing returns the number of primaries that refuse writes.
func (r *Redis) Refusing() int { return int(r.writes.refusing.Load()) }

// Refusal returns the error of one of them, or nil.
func (r *Redis) Refusal() (err error) {
	r.writes.mu.Lock()
	defer r.writes.mu.Unlock()
	for _, f := range r.writes.failures {
		if f.isRefusing() {
			err = cmp.Or(err, f.refusal)
		}
	}
	return err
}
