package pgfeed

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
)

// follow maintains the checkpoint in Redis: the followed tables and the LSN read so far. The slot
// never advances beyond it. It is rewritten periodically so that Redis does not evict it.
func (r *reader) follow(ctx context.Context, position, walEnd uint64) error {
	late, err := r.begin(ctx, position, walEnd)
	if err != nil {
		return err
	}
	r.checkpointed.Store(position)
	if len(late) > 0 {
		if err := r.catchUp(ctx, late); err != nil {
			return err
		}
	}
	r.endLate()
	r.unfollowed.Store(nil)
	if err := r.checkpoint(ctx); err != nil {
		return err
	}
	for checkpointed := time.Now(); ; {
		if err := pause(ctx, pollInterval); err != nil {
			return err
		}
		if r.queue.Confirmed() != r.checkpointed.Load() || time.Since(checkpointed) > checkpointEvery {
			if err := r.checkpoint(ctx); err != nil {
				return err
			}
			checkpointed = time.Now()
		}
		if at := r.narrowAt.Load(); at != 0 && r.checkpointed.Load() > at {
			return errChanged
		}
	}
}

// endLate records that the queue has all remaining invalidations.
func (r *reader) endLate() {
	r.late.Store(false)
	r.announce()
}

// checkpointEvery is how often an unchanged checkpoint is rewritten.
const checkpointEvery = time.Minute

// begin returns the tables that were not followed continuously, and removes them from the
// checkpoint. It retries while a Redis server is unavailable; caches in other servers are
// invalidated in the meantime.
func (r *reader) begin(ctx context.Context, position, walEnd uint64) (late []string, err error) {
	continuous := func(stored, current string) bool {
		state, inRun, recorded := strings.Cut(stored, "@") // checkpoints up to v0.4.0 lack the server
		return leads(state, current) && (!recorded || r.run.continues(inRun, walEnd))
	}
	for {
		late, err = r.to.Unfollowed(ctx, r.tables.Load().states(), position, continuous)
		if err == nil {
			r.unfollowed.Store(&late)
			err = r.to.Follow(ctx, r.followed(position), position)
			if err == nil {
				return late, nil
			}
		}
		if err := pause(ctx, pollInterval); err != nil {
			return nil, err
		}
	}
}

// followed returns the checkpoint entries of the followed tables.
func (r *reader) followed(lsn uint64) map[string]string {
	states := r.tables.Load().states()
	for name := range states {
		states[name] += "@" + r.run.position(lsn)
	}
	if late := r.unfollowed.Load(); late != nil {
		for _, table := range *late {
			delete(states, table)
		}
	}
	return states
}

// checkpoint stores the checkpoint and then advances the slot.
func (r *reader) checkpoint(ctx context.Context) error {
	position := r.queue.Confirmed()
	for range r.newPartitions.Range {
		// Until the checkpoint lists a partition, only a replay of its rows covers its removal.
		position = r.checkpointed.Load()
	}
	if err := r.checkSlot(ctx); err != nil {
		return err
	}
	if r.to.Follow(ctx, r.followed(position), position) != nil {
		return nil // PostgreSQL retains the WAL for the next attempt
	}
	if err := r.checkSlot(ctx); err != nil { // again, because Redis may have been slow
		return err
	}
	r.checkpointed.Store(position)
	return r.acknowledge(position)
}

// errSlotReleased means that the reader's backend has failed, or that another process has terminated it.
var errSlotReleased = errors.New("this process no longer holds the replication slot")

// checkSlot verifies that this process may advance the slot. After a pause, it may have lost the slot
// to a process with other rules.
func (r *reader) checkSlot(ctx context.Context) error {
	var mine bool
	var standbys string
	err := r.db.do(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		return conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1 AND active_pid = $2), current_setting('synchronous_standby_names')`,
			r.slot, r.pid).Scan(&mine, &standbys)
	})
	if err == nil && !mine {
		err = errSlotReleased
	}
	return cmp.Or(err, checkStandbyNames(standbys))
}

// catchUp invalidates all rows of tables that were not followed until now. The WAL omits the changes of
// transactions that were open when a table was published, so it invalidates again after they end.
func (r *reader) catchUp(ctx context.Context, late []string) error {
	var since uint64
	for first := true; ; first = false {
		var oldest, next uint64
		err := r.db.do(ctx, func(ctx context.Context, conn *pgx.Conn) error {
			return conn.QueryRow(ctx, `SELECT pg_snapshot_xmin(s)::text::bigint, pg_snapshot_xmax(s)::text::bigint FROM pg_current_snapshot() s`).Scan(&oldest, &next)
		})
		if err != nil {
			return err
		}
		if first {
			since = next
		}
		if over := oldest >= since; first || over {
			batch := r.to.Batch()
			batch.All("the feed did not follow the table until now, Redis lost the checkpoint, the table's definition changed, the slot was lost, or PostgreSQL restarted or crashed", late...)
			if err := batch.Invalidate(ctx); err != nil {
				return err
			}
			r.endLate()
			if over {
				return nil
			}
		}
		if r.queue.Confirmed() != r.checkpointed.Load() { // a transaction may stay open for hours
			if err := r.checkpoint(ctx); err != nil {
				return err
			}
		}
		if err := pause(ctx, pollInterval); err != nil {
			return err
		}
	}
}
