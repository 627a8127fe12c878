package validity

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"

	"github.com/go-nearside/nearside/cache/internal/pending"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/transport"
)

// Advance starts or restores an epoch in Redis and publishes it. It then invalidates local entries, because
// reads during the call may have seen the old epoch.
func (e *Epochs) Advance(ctx context.Context, do store.Sender, mode string) (epoch uint64, err error) {
	marked, err := e.Redis.Mark(ctx, do, []string{e.Redis.EpochKey})
	if err != nil || e.link.Offline != nil {
		e.Invalidate()
		return 0, err
	}
	since, at := e.Local.Now(), e.link.Clock.Now()
	epoch, err = e.Redis.Begin(ctx, do, mode)
	if pending.Confirmed(err) && !e.Redis.CopyEpoch(ctx, do, epoch) {
		err = errors.New("not confirmed by a majority of nodes")
	}
	e.Invalidate()
	if err == nil && epoch != 0 {
		e.started(epoch, at, since)
	}
	return epoch, cmp.Or(marked[0], err)
}

// Fetch is like Current, but reads the epoch if necessary. It reports false if that fails.
func (e *Epochs) Fetch(ctx context.Context) (since uint32, epoch uint64, ok bool) {
	if since, epoch = e.Current(); epoch != 0 {
		return since, epoch, true
	}
	at := e.link.Clock.Now()
	text, err := e.link.Read.Get(ctx, e.Redis.EpochKey)
	return e.FromReply(ctx, &transport.Read{Value: text, Err: err}, at, since)
}

// FromReply is Fetch for a caller that read the epoch key itself, at time at and under the local
// generation since. It creates the epoch if there is none.
func (e *Epochs) FromReply(ctx context.Context, reply *transport.Read, at int64, since uint32) (now uint32, epoch uint64, ok bool) {
	err := reply.Err
	switch transport.Classify(err) {
	case transport.OK:
		epoch, err = strconv.ParseUint(reply.Value, 10, 64)
	case transport.Nil, transport.WrongType:
	default:
		e.link.CountError(err, "get")
		if epoch, ok = e.Redis.EpochFromCopies(ctx); ok { // its node has failed
			since, epoch = e.observe(epoch, at, since)
		}
		return since, epoch, ok
	}
	if err != nil || epoch == 0 || epoch > store.MaxEpoch {
		if epoch, err = e.Redis.Begin(ctx, e.link.Read.Do, store.EpochRead); err != nil || epoch == 0 {
			return since, 0, false
		}
	}
	if seen := e.Seen(); seen != 0 && epoch > seen && e.Redis.MayReviveEntries(epoch) {
		// The epoch was lost, and recreated by a process that was unaware of the old one.
		if epoch, err = e.Redis.Begin(ctx, e.link.Read.Do, store.EpochAll); !pending.Confirmed(err) || epoch == 0 {
			return since, 0, false
		}
	} else if epoch < seen && since == e.Local.Now() {
		// A failover has lost the newest epoch. Processes that never saw it would keep storing entries that this
		// one rejects. A failure is left to the next poll.
		if restored, err := e.Redis.Begin(ctx, e.link.Read.Do, store.EpochRestore); pending.Confirmed(err) {
			epoch = max(epoch, restored)
		}
	}
	e.Redis.KeepCopies(epoch)
	since, epoch = e.observe(epoch, at, since)
	return since, epoch, true
}

// PollEpochs detects epochs that were deleted, evicted, set back or advanced without a message. Reading them
// also protects them from LRU eviction.
func PollEpochs(ctx context.Context, link *store.Link, caches []*Epochs) {
	caches = slices.DeleteFunc(caches, func(e *Epochs) bool { return e.Seen() == 0 })
	keys, seen, since := make([]string, len(caches)), make([]uint64, len(caches)), make([]uint32, len(caches))
	for i, e := range caches {
		keys[i], since[i], seen[i] = e.Redis.EpochKey, e.Local.Now(), e.Seen()
	}
	at := link.Clock.Now()
	// A failure is left to the next poll.
	_, _ = link.Read.ReadAll(ctx, keys, new(transport.Sizer), func(i int, reply *transport.Read) {
		switch transport.Classify(reply.Err) {
		case transport.OK, transport.Nil, transport.WrongType:
			epoch, err := strconv.ParseUint(reply.Value, 10, 64)
			switch e := caches[i]; {
			case e.Seen() != seen[i] || epoch == seen[i]:
			case err != nil || epoch == 0 || epoch > store.MaxEpoch:
				e.Invalidate()
				e.Fetch(ctx) // recreates a lost epoch before a process that never saw it does
			default:
				e.FromReply(ctx, reply, at, since[i])
			}
		}
	}, func() {})
}
