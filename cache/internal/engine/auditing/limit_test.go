package auditing

import (
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/internal/servertime"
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

func TestActiveKeys_AreDistinctAndLimited(t *testing.T) {
	var keys activeKeys
	for hash := range uint64(maxAudits) {
		if first, second := keys.add(hash), keys.add(hash); !first || second {
			t.Fatalf("key %d: added %t, and again %t", hash, first, second)
		}
	}
	if keys.add(maxAudits) {
		t.Error("a key beyond the limit was added")
	}
}

// If the first hits of each second won, a repeated batch would have only its first keys audited.
func TestRateLimiter_SpreadsTheLimitOverARepeatedBatch(t *testing.T) {
	const perSecond, batch, seconds = 10, 100, 100
	var limiter rateLimiter
	var inHalf [2]int
	const second = servertime.Client(time.Second)
	for now := second; now <= seconds*second; now += second {
		for position := range batch {
			if limiter.allow(now, perSecond) {
				inHalf[2*position/batch]++
			}
		}
	}
	// About 490 and 380 are expected, because the limit cuts off more in the second half.
	if inHalf[0]+inHalf[1] > perSecond*seconds || inHalf[1] < 200 {
		t.Errorf("allowed %v in the two halves of the batch", inHalf)
	}
}
