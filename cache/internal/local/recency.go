package local

import "sync/atomic"

// recency is a logical clock that counts insertions. It compares the reuse distance of a returning key
// with the idle time of the entries that it would displace, as in LIRS (Jiang and Zhang, SIGMETRICS
// 2002). Frequency alone cannot do that: in a loop over more keys than fit, all are equally frequent,
// and each admission evicts a key that is needed sooner.
type recency struct {
	// periodEnd is the time that readers record. It changes rarely, so that they rarely write.
	periodEnd atomic.Uint32
	_         [64]byte

	now     uint32
	cold    int // moving average of the longest idle time in a sample of the main region
	longest int // in the current sample
	sampled int
}

const (
	periodShare = 4 // a period lasts until one part in periodShare of the entries could have been replaced
	sampleSize  = 5 // as in ristretto's choice of a victim
)

// advance counts an insertion into a store of the given length.
func (r *recency) advance(entries int) {
	r.now++
	if int32(r.now-r.periodEnd.Load()) >= 0 {
		r.periodEnd.Store(r.now + uint32(entries/periodShare+1))
	}
}

// since returns the number of insertions after a time.
func (r *recency) since(used uint32) int { return max(0, int(int32(r.now-used))) }

// sample records the last use of an entry in the main region.
func (r *recency) sample(used uint32) {
	r.longest = max(r.longest, r.since(used))
	r.sampled++
	if r.sampled == sampleSize {
		r.cold += (r.longest - r.cold) / 8
		r.longest = 0
		r.sampled = 0
	}
}
