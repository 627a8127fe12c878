package pgfeed

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/go-nearside/nearside/internal/feedhook"
)

// CheckInterval implements feedhook.Paced. A check is one short query that reads no table.
func (*source) CheckInterval() feedhook.CheckInterval {
	return feedhook.CheckInterval(10 * time.Millisecond)
}

// invisible returns the transactions that are not yet visible to other sessions.
func (s *session) invisible(ctx context.Context, ids []uint32) ([]uint32, error) {
	var snapshot string
	err := s.db.do(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		return conn.QueryRow(ctx, `SELECT pg_current_snapshot()::text`).Scan(&snapshot)
	})
	if err != nil {
		return nil, err
	}
	return invisibleTo(snapshot, ids)
}

// invisibleTo returns the transactions that a snapshot does not see. The snapshot is xmin:xmax:running,...
// with 64-bit IDs, of which the WAL has the lower 32 bits.
func invisibleTo(snapshot string, ids []uint32) ([]uint32, error) {
	parts := strings.Split(snapshot, ":")
	if len(parts) != 3 {
		return nil, fmt.Errorf("the snapshot %q has %d parts, want 3", snapshot, len(parts))
	}
	next, err := strconv.ParseUint(parts[1], 10, 64)
	if err != nil {
		return nil, fmt.Errorf("the snapshot %q: %w", snapshot, err)
	}
	var running []uint32
	for text := range strings.SplitSeq(parts[2], ",") {
		if id, err := strconv.ParseUint(text, 10, 64); err == nil {
			running = append(running, uint32(id))
		}
	}
	return slices.DeleteFunc(ids, func(id uint32) bool {
		begun := int32(id-uint32(next)) < 0 // IDs wrap around
		return begun && !slices.Contains(running, id)
	}), nil
}
