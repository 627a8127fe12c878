package reading

import (
	"sync/atomic"

	"github.com/go-nearside/nearside/internal/servertime"
)

// churnTable remembers the keys whose loads were recently discarded because of their own tags, or because their
// dependencies could not be recorded.
//
// Invalidating a key removes its lease, but invalidating a tag cannot. If a tag is invalidated faster than its entry
// loads, no result is ever stored, and instances would wait for each other's useless loads in turn. They therefore
// stop waiting for leases on such a key.
type churnTable struct {
	slots [256]atomic.Pointer[churnRecord]
}

type churnRecord struct {
	hash  uint64
	until servertime.Client
}

func (t *churnTable) slot(hash uint64) *atomic.Pointer[churnRecord] {
	return &t.slots[hash%uint64(len(t.slots))]
}

func (t *churnTable) record(hash uint64, until servertime.Client) {
	t.slot(hash).Store(&churnRecord{hash: hash, until: until})
}

func (t *churnTable) active(hash uint64, now servertime.Client) bool {
	r := t.slot(hash).Load()
	return r != nil && r.hash == hash && now < r.until
}
