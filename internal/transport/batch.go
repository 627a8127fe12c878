package transport

import (
	"context"
	"slices"
	"sync/atomic"
)

// MaxBatch is the maximum number of commands in a round trip. Each round trip has its own timeout,
// so that a large batch is not mistaken for a slow server.
const MaxBatch = 500

// InBatches calls do for consecutive ranges of n commands until it returns an error.
func InBatches(n int, do func(from, to int) error) {
	for from := 0; from < n; {
		to := from + batchLen(n-from, MaxBatch)
		if do(from, to) != nil {
			return
		}
		from = to
	}
}

// batchLen returns the length of the next batch. A full batch also takes a single leftover
// command, because callers often add one key to a round number of keys.
func batchLen(remaining, limit int) int {
	if limit >= MaxBatch && remaining == MaxBatch+1 {
		return remaining
	}
	return min(remaining, limit, MaxBatch)
}

// sampleKeys is the number of values from which their average size is trusted.
const sampleKeys = 16

// Sizer estimates the value size of one family of keys, such as a cache. The zero value is ready to
// use. Concurrent updates may be lost.
type Sizer struct {
	average atomic.Int64
	// unreliable is set when a batch timed out. The estimate may be far too low, and a batch that
	// never completes cannot correct it, so batches are kept small until values have been seen.
	unreliable atomic.Bool
}

// Observe records the size of one value.
func (s *Sizer) Observe(bytes int) { s.observe(int64(bytes), 1) }

func (s *Sizer) observe(bytes, values int64) {
	switch average, observed := s.average.Load(), bytes/values; {
	case average == 0:
		s.average.Store(observed)
	case observed > average+average/8 || observed < average-average/8: // avoids contention while sizes are stable
		s.average.Store(average + (observed-average)*min(values, sampleKeys)/sampleKeys)
	}
}

// ReadAll reads any number of keys in batches that fit the timeout, and passes each reply to store.
// It stops at the first failed round trip and returns the number of keys answered. One batch that
// was expected to be large and timed out is retried in smaller parts, after a call to retrying.
//
// Unlike a method of Calls, a function does not make its callbacks escape to the heap.
func ReadAll(ctx context.Context, calls Calls, keys []string, size *Sizer, store func(i int, reply *Read), retrying func()) (answered int, err error) {
	c := calls.(*Client)
	retried, sample := false, sampleKeys
	for answered < len(keys) {
		average := size.average.Load()
		limit := max(1, int(c.pace.limit.Load()/max(1, average)))
		if size.unreliable.Load() {
			limit = min(limit, sample)
			sample = min(4*sample, MaxBatch)
		}
		reads := make([]Read, batchLen(len(keys)-answered, limit))
		err := c.GetMany(ctx, keys[answered:][:len(reads)], average, reads)
		if !timedOut(err, reads) {
			if err == nil {
				size.observeReads(reads)
			}
		} else if len(reads) > 1 {
			size.unreliable.Store(true)
			if !retried && average*int64(len(reads)) >= minBatchBytes {
				retrying()
				retried = true
				sample = min(sampleKeys, max(1, len(reads)/4))
				continue
			}
		}
		if err != nil {
			return answered, err
		}
		for i := range reads {
			store(answered+i, &reads[i])
		}
		answered += len(reads)
	}
	return answered, nil
}

func (s *Sizer) observeReads(reads []Read) {
	var bytes, values int64
	for i := range reads {
		if reads[i].Err == nil {
			bytes += int64(len(reads[i].Value))
			values++
		}
	}
	if values > 0 {
		s.observe(bytes, values)
	}
	if values >= sampleKeys/2 && s.unreliable.Load() {
		s.unreliable.Store(false)
	}
}

// timedOut reports whether a round trip, or its part for one cluster node, timed out.
func timedOut(err error, reads []Read) bool {
	if err != nil { // reads may still be written to
		return isTimeout(err)
	}
	return slices.ContainsFunc(reads, func(read Read) bool { return isTimeout(read.Err) })
}

// WriteAll splits n writes into batches that fit the timeout and calls send for each, until one
// fails. It calls tooLarge instead for a value that recently could not be transferred in time,
// because another attempt would delay everything that shares the link.
func WriteAll(ctx context.Context, calls Calls, n int, value func(i int) (key string, bytes int), send func(from, to int) error, tooLarge func(i int)) {
	c := calls.(*Client)
	for from, to := 0, 0; from < n; from = to {
		for end, room := from+batchLen(n-from, MaxBatch), c.pace.limit.Load(); to < end; to++ {
			key, bytes := value(to)
			room -= int64(bytes)
			if room < 0 && to > from || c.Large(ctx, key) {
				break
			}
		}
		if to == from {
			tooLarge(from)
			to++
			continue
		}
		if err := send(from, to); err != nil {
			for i := from; i < to && isTimeout(err); i++ {
				if key, bytes := value(i); bytes > largeBytes {
					c.queueFor(ctx, key).large.add(key)
				}
			}
			return
		}
	}
}
