package mysqlfeed

import (
	"encoding/binary"
	"math"
	"slices"
	"testing"

	"github.com/go-mysql-org/go-mysql/replication"
)

// The servers of the other tests neither omit offsets nor write files above 4 GB.
func TestReader_TracksOmittedAndWrappedOffsets(t *testing.T) {
	const size = 50
	for name, tc := range map[string]struct {
		from   uint64
		kind   replication.EventType
		logPos uint32
		want   uint64
	}{
		"present":                     {100, replication.MARIADB_ANNOTATE_ROWS_EVENT, 150, 150},
		"omitted":                     {100, replication.MARIADB_ANNOTATE_ROWS_EVENT, 0, 150},
		"wrapped":                     {1<<32 - 10, replication.MARIADB_ANNOTATE_ROWS_EVENT, 40, 1<<32 + 40},
		"heartbeat without offset":    {100, replication.HEARTBEAT_EVENT, 0, 100},
		"heartbeat with older offset": {100, replication.HEARTBEAT_EVENT, 90, 100},
	} {
		event := make([]byte, size)
		event[4] = byte(tc.kind)
		binary.LittleEndian.PutUint32(event[9:], size)
		binary.LittleEndian.PutUint32(event[13:], tc.logPos)
		r := &reader{offset: tc.from, tx: new(transaction)}
		if err := r.handle(t.Context(), event); err != nil || r.offset != tc.want {
			t.Errorf("%s: offset %d, %v; want %d", name, r.offset, err, tc.want)
		}
	}
}

func TestResume_NeverFromAnOffsetAbove4GB(t *testing.T) {
	server := &serverState{run: "run", end: positionAt(2, 4)}
	for offset, resumes := range map[uint64]bool{math.MaxUint32 - 1: true, 1<<32 + 40: false} {
		saved := checkpoint{run: "run", created: 1, at: positionAt(1, offset)}
		from, late := resumeFrom(map[string][]string{"products": {saved.String()}}, server, checkpoint{})
		if (from == saved) != resumes || slices.Contains(late, "products") == resumes {
			t.Errorf("offset %d: resumes from %v, and invalidates %q", offset, from, late)
		}
	}
}
