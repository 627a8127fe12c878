package rollback

import (
	"context"
	"time"
)

// Evidence is what shows that Redis has lost changes.
type Evidence uint8

const (
	// Suspected means that the server may be a new one, which may lack the latest changes.
	Suspected Evidence = iota
	// Emptied means that the marks are gone, usually along with all other data.
	Emptied
	// WentBack means that the data is from an earlier moment.
	WentBack
)

// Loss describes the changes that a primary may have lost.
type Loss struct {
	Evidence Evidence
	// From is the time on the client's clock from which removals may have been undone. It is negative if that is before
	// the client was opened.
	From int64
	// HeardSince is the time on the client's clock from which the process had received every message when it last
	// reached the old data.
	HeardSince int64
	// Start and End are the interval for an operator. Start is zero if it is unknown.
	Start, End time.Time

	watch   *Watch
	key     string
	lastAck int64  // the old server's time at the last mark
	runID   string // of the new server, or ""
}

// LastAck returns the time on the server's clock at which the process last reached the old data, in microseconds.
func (l *Loss) LastAck() int64 { return l.lastAck }

// Repair is a way in which a process has repaired a cache after a loss.
type Repair string

const (
	Replayed    Repair = "replayed"    // it knew every removal
	Invalidated Repair = "invalidated" // it has invalidated the whole cache
)

// Record tells other processes that a cache is repaired after a loss with the evidence WentBack. A failure only makes them repair it again.
func (l *Loss) Record(ctx context.Context, repair Repair, cache string) {
	connectedUntil := l.lastAck + 2*l.watch.Interval.Microseconds() // by then, it would have stored another mark
	_, _ = l.watch.exchange(ctx, l.key, l.recordName(repair, cache), connectedUntil, 0)
}

// Recorded reports whether another process has recorded a repair of a cache. That process must have stayed connected for
// as long as this one, because it knows only the removals until then.
func (l *Loss) Recorded(ctx context.Context, repair Repair, cache string) (bool, error) {
	r, err := l.watch.exchange(ctx, l.key, l.recordName(repair, cache), 0, 0)
	return r.stored != 0 && r.stored >= l.lastAck, err
}

// recordName includes the run ID, so that a snapshot cannot pass the record of one loss on to the next.
func (l *Loss) recordName(repair Repair, cache string) string {
	return string(repair) + " " + l.runID + " " + cache
}
