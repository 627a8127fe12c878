package pgfeed

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/go-nearside/nearside/invalidation/feed"
)

// unlimited is the default of max_slot_wal_keep_size.
const unlimited = "-1"

const limitWAL = "run ALTER SYSTEM SET max_slot_wal_keep_size = '10GB' as a superuser, and then SELECT pg_reload_conf(); " +
	"if the host limits slots in another way, set Config.AllowUnlimitedWAL"

// claimSlot is called at startup, before anything is changed. It returns an error if the slot is that of another program, and a
// refusal if creating it would put the disk at risk.
//
// A feed creates its publication before its slot, with options that are not the default. That and its checkpoint both survive
// a failover.
func (s *source) claimSlot(ctx context.Context, conn *pgx.Conn, to *feed.Sink) (refusal, err error) {
	var exists, otherReader, published bool
	var bound string
	err = conn.QueryRow(ctx, `
		SELECT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1),
			EXISTS (SELECT FROM pg_replication_slots s JOIN pg_stat_activity a ON a.pid = s.active_pid
				WHERE s.slot_name = $1 AND s.confirmed_flush_lsn IS NOT NULL AND a.application_name !~ '^nearside \d+$'),
			EXISTS (SELECT FROM pg_publication WHERE pubname = $1 AND pubviaroot), current_setting('max_slot_wal_keep_size')`, s.slot).
		Scan(&exists, &otherReader, &published, &bound)
	mayBeForeign := exists && (!published || otherReader)
	risksDisk := !exists && bound == unlimited && !s.allowsUnlimitedWAL
	if err != nil || !mayBeForeign && !risksDisk {
		return nil, err
	}

	followed := false
	if exists || published {
		followed, err = to.HasFollowed(ctx)
	}
	switch {
	case followed || err != nil:
		return nil, err
	case mayBeForeign:
		return nil, setupError("the slot %s was not created by a feed, or is read by another program, which would lose changes: "+
			"choose another Config.Slot, or drop the slot if nothing needs it", s.slot)
	}
	return setupError("max_slot_wal_keep_size is unlimited, so a slot would fill the disk while no instance runs: %s", limitWAL), nil
}
