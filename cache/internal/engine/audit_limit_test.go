package engine

import "testing"

// Without a delay, the wait for a slot is over at once, as it is for a goroutine that was descheduled.
func TestAuditSlot_FreeSlotIsTakenAfterTheWaitHasEnded(t *testing.T) {
	e := &Engine{rt: &Runtime{AuditSlots: NewAuditSlots(1)}}
	for n := range 100 {
		if !e.acquireAuditSlot(false) {
			t.Fatalf("audit %d was skipped although the slot was free", n)
		}
		e.rt.releaseAuditSlot()
	}
}
