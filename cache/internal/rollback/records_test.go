package rollback

import (
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/servertime"
)

// loseMarksOf returns the loss that each process finds after Redis has gone back to before their marks.
func (m marks) loseMarksOf(processes ...*process) (losses []*Loss) {
	restore := m.save()
	for _, p := range processes {
		p.markIntact()
	}
	restore()
	for _, p := range processes {
		losses = append(losses, p.find(WentBack))
	}
	return losses
}

// startedMarks returns marks that exist.
func startedMarks(t *testing.T) marks {
	m := newMarks(t, redistest.Shared(t))
	m.process().markIntact()
	return m
}

func repaired(t *testing.T, l *Loss, cache string) bool {
	t.Helper()
	results, err := l.Repaired(t.Context(), []Need{{Cache: "unknown"}, {Cache: cache}})
	if err != nil || results[0] {
		t.Fatalf("got %v, %v", results, err)
	}
	return results[1]
}

func TestLoss_RepairCountsOnlyForTheSameLoss(t *testing.T) {
	for _, repair := range []Repair{Replayed, Invalidated} {
		t.Run(string(repair), func(t *testing.T) {
			m := startedMarks(t)
			a, b := m.process(), m.process()
			losses := m.loseMarksOf(a, b)
			losses[0].Record(t.Context(), repair, "users", "carts")
			if !repaired(t, losses[1], "users") || !repaired(t, losses[1], "carts") {
				t.Error("the repair is not found")
			}
			if repaired(t, m.loseMarksOf(b)[0], "users") {
				t.Error("the repair counts for a later loss on the same server")
			}
		})
	}
}

func TestLoss_ReplayMustReachTheKnowledgeOfItsReader(t *testing.T) {
	m := startedMarks(t)
	losses := m.loseMarksOf(m.process(), m.process())
	writer, reader := losses[0], losses[1]
	writer.Record(t.Context(), Replayed, "users")
	writer.Record(t.Context(), Invalidated, "carts")
	day := (24 * time.Hour).Microseconds()

	reader.old.subscriptions[0].serverTime = writer.LastAck()
	reader.old.last.serverTime += servertime.Server(day)
	if !repaired(t, reader, "users") {
		t.Error("the reader has known the removals since the writer left, but does not accept its replay")
	}
	reader.old.subscriptions[0].serverTime++
	if repaired(t, reader, "users") || !repaired(t, reader, "carts") {
		t.Error("the reader has subscribed after the writer left, so only an invalidation suffices")
	}

	reader.old = writer.old
	reader.old.last.runID = "another clock"
	if repaired(t, reader, "users") {
		t.Error("the times of two servers are compared")
	}
}

func TestLoss_EachClaimIsVisible(t *testing.T) {
	m := startedMarks(t)
	losses := m.loseMarksOf(m.process(), m.process())
	seen := map[string]bool{}
	for range 3 {
		claim, ok := losses[1].LatestClaim(t.Context())
		if !ok || seen[claim] {
			t.Fatalf("got %q, %v after %v", claim, ok, seen)
		}
		seen[claim] = true
		losses[0].Claim(t.Context())
	}
}
