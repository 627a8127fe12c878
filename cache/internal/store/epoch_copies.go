package store

import (
	"context"
	"strconv"
	"sync"
	"time"

	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/internal/retry"
	"github.com/go-nearside/nearside/internal/slot"
	"github.com/go-nearside/nearside/internal/transport"
)

// On a cluster the epoch of a name is at one node. If that is dead, the entries on the others would be of
// no use to a reader that does not know the epoch. So there are copies all over the slots. Most of them are
// written before an InvalidateAll is confirmed, and at least half of them must answer who reads them: so
// one of those has the latest epoch.

const epochCopies = 16

// epochTags are hash tags whose slots are spread evenly.
var epochTags = sync.OnceValue(func() (tags [epochCopies]string) {
	for n, found := 0, 0; found < epochCopies; n++ {
		tag := strconv.Itoa(n)
		if at := slot.Of(tag) * epochCopies / slot.Count; tags[at] == "" {
			tags[at] = tag
			found++
		}
	}
	return tags
})

// EpochCopyKeys returns the Redis keys of the copies.
func EpochCopyKeys(layout keys.Layout) (all []string) {
	for _, tag := range epochTags() {
		all = append(all, layout.EpochCopyKey(tag))
	}
	return all
}

// CopyEpoch writes the copies of an epoch, and reports whether that is confirmed of most. Where there is
// one server there are none.
func (r *Tier) CopyEpoch(ctx context.Context, do Sender, epoch uint64) bool {
	if !r.link.Clocks {
		return true
	}
	commands := make([]*transport.Command, epochCopies)
	for i, key := range EpochCopyKeys(r.Layout) {
		commands[i] = epochCopyScript.Command(ctx, key, strconv.FormatUint(epoch, 10))
	}
	sent := r.link.Clock.Now()
	if err := do(ctx, commands...); err != nil {
		r.link.CountError(err, commands[0].Label())
		return false
	}
	confirmed := 0
	for _, c := range commands {
		if transport.Classify(c.Err()) == transport.Denied {
			return true // by the rights that 778e61a asked for: then there are none, as there were not
		}
		if _, err := r.link.reply(c, sent, 2); err == nil {
			confirmed++
		}
	}
	return confirmed > epochCopies/2
}

// KeepCopies sees once to it, in the background, that there are copies of an epoch that was read.
func (r *Tier) KeepCopies(epoch uint64) {
	if !r.link.Clocks || r.copied.Swap(epoch) == epoch {
		return
	}
	r.link.Retries.Go(func() {
		backoff := retry.Backoff{Min: 100 * time.Millisecond, Max: 10 * time.Second}
		for !r.CopyEpoch(context.Background(), r.link.Write.Do, epoch) && r.copied.Load() == epoch {
			if !backoff.Sleep(r.link.Closing) {
				return
			}
		}
	})
}

// EpochFromCopies returns the epoch that the copies tell, if enough of them do.
func (r *Tier) EpochFromCopies(ctx context.Context) (epoch uint64, ok bool) {
	if !r.link.Clocks {
		return 0, false
	}
	reads := make([]transport.Read, epochCopies)
	if r.link.Read.GetMany(ctx, EpochCopyKeys(r.Layout), 0, reads) != nil {
		return 0, false
	}
	answered := 0
	for _, read := range reads {
		if n, err := strconv.ParseUint(read.Value, 10, 64); read.Err == nil && err == nil && n <= MaxEpoch {
			answered++
			epoch = max(epoch, n)
		}
	}
	return epoch, answered >= epochCopies/2
}
