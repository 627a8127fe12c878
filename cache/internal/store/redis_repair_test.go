package store

import (
	"testing"
	"time"
)

func TestClaimRepair_HasOneWinner(t *testing.T) {
	s := newTestStore(t, nil)
	for _, want := range []bool{true, false} {
		equal(t, "it wins", s.ClaimRepair(t.Context(), s.redis.Write.Do, time.Minute), want)
	}
}
