package auditing

import (
	"testing"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
)

// Without a delay, the wait for a slot is over at once, as it is for a goroutine that was descheduled.
func TestAuditSlot_FreeSlotIsTakenAfterTheWaitHasEnded(t *testing.T) {
	c := &base.Cache{Client: new(base.Client)}
	slots := NewSlots(nil, 1)
	for n := range 100 {
		if !slots.acquire(c, false) {
			t.Fatalf("audit %d was skipped although the slot was free", n)
		}
		slots.release()
	}
}
