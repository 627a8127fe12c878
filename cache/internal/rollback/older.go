package rollback

import (
	"context"

	"github.com/go-nearside/nearside/internal/servertime"
)

// v0.6.0 records its repairs among the marks, with the server's time until which the process was connected. One of its
// processes invalidates every cache for which it finds no such record.

const (
	// A loss gets this many of those records in any case, because such a process may have started since the last mark.
	minOlderRecords = 64
	// More than this would displace the marks of running processes.
	maxOlderRecords = maxMarks - 256
)

// mayHaveOlderRelease reports whether the history leaves that possibility, before or after the loss.
func (l *Loss) mayHaveOlderRelease() bool {
	return l.history.losses == 0 || l.history.olderSeen != 0 || l.old.last.olderSeen != 0
}

// RecordForOlderRelease is Record for the processes of v0.6.0, as far as their records fit. It takes a round trip per cache.
func (l *Loss) RecordForOlderRelease(ctx context.Context, repair Repair, caches ...string) {
	if l.Evidence != WentBack { // every clean failover would take room from the marks
		return
	}
	limit := int64(minOlderRecords)
	if l.mayHaveOlderRelease() {
		limit = maxOlderRecords
	}
	for _, cache := range caches {
		count := l.olderRecords.Add(1)
		if count > limit {
			return
		}
		_, _ = l.watch.exchange(ctx, l.key, request{name: l.olderRecordName(repair, cache), mark: mark(l.connectedUntil(&l.old.last))})
	}
}

// recordedByOlderRelease reports whether the marks have the record of a process that stayed connected as long as this one.
func (l *Loss) recordedByOlderRelease(marks map[string]mark, cache string) bool {
	until := max(marks[markID(l.olderRecordName(Replayed, cache))], marks[markID(l.olderRecordName(Invalidated, cache))])
	return l.mayHaveOlderRelease() && until != 0 && servertime.Server(until) >= l.LastAck()
}

// olderRecordName includes the run ID, so that a snapshot cannot pass the record of one loss on to the next.
func (l *Loss) olderRecordName(repair Repair, cache string) string {
	return string(repair) + " " + l.runID + " " + cache
}
