package pending

import (
	"cmp"
	"context"
	"time"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/retry"
	"github.com/go-nearside/nearside/internal/transport"
)

// remember records unconfirmed keys and makes sure that they are retried.
func (q *Queue) remember(sequence uint64, cutoff store.Cutoff, keys ...string) {
	var start, overflow bool
	if len(keys) == 0 {
		start = q.addAll(sequence)
	} else {
		start, overflow = q.add(sequence, cutoff, keys...)
	}
	if overflow {
		q.Overflows.Add(1)
		q.logOverflow()
	}
	if start {
		q.rt.Retries.Go(func() { q.retryLoop(false) }) // fails while the client closes, which calls Flush
	}
}

func (q *Queue) logOverflow() {
	if !q.Authoritative {
		q.rt.Log.Warn("nearside: too many unconfirmed invalidations; the whole cache bypasses Redis until an InvalidateAll is confirmed in their place",
			"cache", q.name, "remembered", q.MaxKeys)
		return
	}
	now, last := q.rt.Clock.Now(), q.warnedAt.Load()
	due := last == 0 || now.Sub(last) > time.Minute
	if due && q.warnedAt.CompareAndSwap(last, now) {
		q.rt.Log.Error("nearside: too many unconfirmed invalidations; further ones are not retried, so their callers must repeat them",
			"cache", q.name, "remembered", q.MaxKeys)
	}
}

// recoveryDelay is the longest time from the closing of a circuit breaker to the next retry.
const recoveryDelay = 20 * time.Millisecond

// retryLoop retries once per interval, and also soon after a circuit breaker closes, until nothing is left. A
// small replay begins soon too, because Redis is known to work.
func (q *Queue) retryLoop(beginSoon bool) {
	// A failover starts the loops of all queues in all processes together, so their intervals differ slightly.
	interval := retry.Shorten(q.rt.RetryInterval, 0.02)
	delay := retry.Shorten(cmp.Or(q.rt.RecoveryDelay, recoveryDelay), 0.5)
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	if beginSoon {
		ticker.Reset(delay)
	}
	recovered := q.rt.Redis.Recovered()
	for {
		select {
		case <-q.rt.Closing:
		case <-recovered:
			recovered = q.rt.Redis.Recovered()
			ticker.Reset(delay)
			continue
		case <-ticker.C:
			ticker.Reset(interval)
		}
		if retry.Stopped(q.rt.Closing) {
			return
		}
		// Do respects the circuit breaker, because failed dials delay go-redis's recovery.
		q.retry(context.Background(), q.rt.Redis.Do, true)
		if !q.keepRetrying() {
			return
		}
	}
}

// Flush retries at least once and for up to d, and returns the number of invalidations left. One
// attempt is not enough, because go-redis dials only once a second after an outage.
func (q *Queue) Flush(ctx context.Context, d time.Duration) (left int) {
	appliedBySubmit := q.rt.Redis == nil
	if appliedBySubmit || q.Disposable {
		return 0
	}
	left = q.retry(ctx, q.rt.Redis.DoIgnoringBreaker, false)
	end := time.Now().Add(d)
	for left > 0 && time.Now().Before(end) {
		if !retry.Sleep(ctx.Done(), d/10) {
			break
		}
		left = q.retry(ctx, q.rt.Redis.DoIgnoringBreaker, false)
	}
	q.warnOfSharedReplays()
	return left
}

// warnOfSharedReplays logs the replays that a closing client leaves to other processes, because there may be none.
func (q *Queue) warnOfSharedReplays() {
	if !retry.Stopped(q.rt.Closing) { // only the cache is closed, so the retries continue
		return
	}
	if keys, _, _ := q.list(true); len(keys) > 0 {
		q.rt.Log.Warn("nearside: closing with an unfinished replay; removed values may be back unless another process finishes it",
			"cache", q.name, "keys", len(keys))
	}
}

// retry resends the unconfirmed invalidations and returns how many are left, apart from the shared replays, which other
// processes have too. With takeTurns, it leaves those to a process that is sending them.
func (q *Queue) retry(ctx context.Context, do store.Sender, takeTurns bool) (left int) {
	keys, records, all := q.list(false)
	if all != 0 {
		_, outcome := q.target.Send(ctx, do, nil, nil)
		if !store.Applied(outcome.Err) {
			return q.Len() + 1
		}
		q.Retried.Add(1)
		q.confirmAll(all, outcome.Removal)
	}
	left = q.resend(ctx, do, keys, records)

	keys, records, _ = q.list(true)
	if len(keys) == 0 {
		return left
	}
	if takeTurns && !q.takeTurn(ctx, do) {
		return left
	}
	q.resend(ctx, do, keys, records)
	return left
}

// resend sends listed records and returns how many are left. It stops after a batch in which Redis confirmed nothing.
func (q *Queue) resend(ctx context.Context, do store.Sender, keys []string, records []record) (left int) {
	left = len(keys)
	if len(keys) > 0 && keys[0] == everything {
		left -= q.resendBatch(ctx, do, keys[:1], records[:1]) // on a cluster, the keys may be on nodes that work if this fails
		keys = keys[1:]
		records = records[1:]
	}

	transport.InBatches(len(keys), func(from, to int) (stop error) {
		confirmed := q.resendBatch(ctx, do, keys[from:to], records[from:to])
		if confirmed == 0 {
			return ErrUnconfirmed
		}
		left -= confirmed
		return nil
	})
	return left
}

// resendBatch sends some keys, or everything alone, and returns how many Redis has confirmed.
func (q *Queue) resendBatch(ctx context.Context, do store.Sender, keys []string, records []record) (confirmed int) {
	if ctx.Err() != nil {
		return 0
	}
	cutoffs := make([]store.Cutoff, len(records))
	for i, r := range records {
		cutoffs[i] = r.cutoff
	}
	sent := keys
	if keys[0] == everything {
		sent = nil
	}
	perKey, outcome := q.target.Send(ctx, do, sent, cutoffs)

	var repaired []store.Repair
	for i, key := range keys {
		if perKey != nil {
			outcome = perKey[i]
		}
		if !store.Applied(outcome.Err) {
			continue
		}
		confirmed++
		q.Retried.Add(1)
		r := &records[i]
		if r.cutoff.Replayed != 0 { // it is remembered already
			outcome.Removal = store.Removal{}
		}
		q.confirmDelete(key, r.sequence, r.cutoff, outcome.Removal)
		if r.shared {
			repaired = append(repaired, store.Repair{Physical: key, Extent: r.cutoff.Extent})
		}
	}

	if len(repaired) > 0 {
		q.Peers.AnnounceRepair(ctx, do, repaired, q.claimTTL())
	}
	return confirmed
}
