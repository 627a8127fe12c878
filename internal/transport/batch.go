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

// batchLen returns the length of the next batch. A full batch takes a single leftover command
// along, because callers often add one key of their own to a round number.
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
	each atomic.Int64
	// doubtful is set when a batch timed out. The estimate may be far too low, and a batch that
	// never completes cannot correct it, so batches are kept small until values have been seen.
	doubtful atomic.Bool
}

// Observe records the size of one value.
func (s *Sizer) Observe(bytes int) { s.observe(int64(bytes), 1) }

func (s *Sizer) observe(bytes, values int64) {
	switch each, found := s.each.Load(), bytes/values; {
	case each == 0:
		s.each.Store(found)
	case found > each+each/8 || found < each-each/8: // avoids contention while sizes are stable
		s.each.Store(each + (found-each)*min(values, sampleKeys)/sampleKeys)
	}
}

// ReadAll reads any number of keys in batches that fit the timeout, and passes each reply to got.
// It stops at the first failed round trip and returns the number of keys answered. One batch that
// was expected to be large and timed out is retried in smaller parts, after a call to retrying.
func (c *Client) ReadAll(ctx context.Context, keys []string, size *Sizer, got func(i int, reply *Read), retrying func()) (answered int, err error) {
	retried, sample := false, sampleKeys
	for answered < len(keys) {
		each := size.each.Load()
		limit := max(1, int(c.every.pace.most.Load()/max(1, each)))
		if size.doubtful.Load() {
			limit, sample = min(limit, sample), min(4*sample, MaxBatch)
		}
		reads := make([]Read, batchLen(len(keys)-answered, limit))
		err := c.GetMany(ctx, keys[answered:][:len(reads)], each, reads)
		if !timedOut(err, reads) {
			if err == nil {
				size.observeReads(reads)
			}
		} else if len(reads) > 1 {
			size.doubtful.Store(true)
			if !retried && each*int64(len(reads)) >= leastBytes {
				retrying()
				retried, sample = true, min(sampleKeys, max(1, len(reads)/4))
				continue
			}
		}
		if err != nil {
			return answered, err
		}
		for i := range reads {
			got(answered+i, &reads[i])
		}
		answered += len(reads)
	}
	return answered, nil
}

func (s *Sizer) observeReads(reads []Read) {
	var bytes, values int64
	for i := range reads {
		if reads[i].Err == nil {
			bytes, values = bytes+int64(len(reads[i].Value)), values+1
		}
	}
	if values > 0 {
		s.observe(bytes, values)
	}
	if values >= sampleKeys/2 && s.doubtful.Load() {
		s.doubtful.Store(false)
	}
}

// timedOut reports whether a round trip, or its part for one cluster node, timed out.
func timedOut(err error, reads []Read) bool {
	if err != nil { // reads may still be written to
		return Classify(err) == Timeout
	}
	return slices.ContainsFunc(reads, func(read Read) bool {
		return read.Err != nil && Classify(read.Err) == Timeout
	})
}

// WriteAll splits n writes into batches that fit the timeout and calls send for each, until one
// fails. It calls tooLarge instead for a value that recently could not be transferred in time,
// because another attempt would delay everything that shares the link.
func (c *Client) WriteAll(ctx context.Context, n int, value func(i int) (key string, bytes int), send func(from, to int) error, tooLarge func(i int)) {
	for from, to := 0, 0; from < n; from = to {
		for end, room := from+batchLen(n-from, MaxBatch), c.every.pace.most.Load(); to < end; to++ {
			key, bytes := value(to)
			if room -= int64(bytes); room < 0 && to > from || c.Large(ctx, key) {
				break
			}
		}
		if to == from {
			tooLarge(from)
			to++
			continue
		}
		if err := send(from, to); err != nil {
			for i := from; i < to && Classify(err) == Timeout; i++ {
				if key, bytes := value(i); bytes > LargeBytes {
					c.queueFor(ctx, key).large.add(key)
				}
			}
			return
		}
	}
}
