package transport

import (
	"sync/atomic"
	"time"
)

const (
	initialBatchBytes = 1 << 20
	minBatchBytes     = 64 << 10 // smaller transfers do not reveal the bandwidth
	maxBatchBytes     = 4 << 20  // larger ones would not save noticeable time
)

// pace learns how many bytes fit into one round trip. One that exceeded its budget would look like a
// failing server and cost a connection. Concurrent updates may be lost.
type pace struct{ limit atomic.Int64 }

// observe records a transfer of more than half of minBatchBytes, the size of a full batch at the lowest
// limit. Both durations exclude the latency of the link.
func (p *pace) observe(bytes int64, took, budget time.Duration) {
	switch limit := p.limit.Load(); {
	case budget <= 0:
	case took > budget/2 && bytes >= minBatchBytes:
		p.limit.Store(max(minBatchBytes, int64(float64(bytes)*float64(budget/4)/float64(took))))
	case took < budget/8 && bytes > limit/2:
		p.limit.Store(min(2*limit, maxBatchBytes))
	}
}

// observeTimeout records that a round trip with the given estimated size timed out.
func (p *pace) observeTimeout(bytes int64) {
	if bytes >= minBatchBytes {
		p.limit.Store(max(minBatchBytes, min(p.limit.Load(), bytes)/4))
	}
}
