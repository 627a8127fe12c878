package pgfeed

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/go-nearside/nearside/invalidation/feed"
)

// unlimited is the default of max_slot_wal_keep_size.
const unlimited = "-1"

const limitWAL = "run ALTER SYSTEM SET max_slot_wal_keep_size = '10GB' as a superuser, and then SELECT pg_reload_conf(); " +
	"if the host limits slots in another way, set Config.AllowUnlimitedWAL"

// SQL expressions for the comment of a publication, and for the feed's part of it. The identifier is the same on a standby, but
// not on a server that was created from a dump.
const (
	comment = `obj_description(oid, 'pg_publication')`
	mark    = `format('nearside has had a slot in system %s.', (pg_control_system()).system_identifier)`

	isMarked = `strpos(coalesce(` + comment + `, ''), ` + mark + `) > 0`
)

// claimSlot is called at startup, before anything is changed. It returns an error if the slot is that of another program, and a
// refusal if creating it would put the disk at risk.
//
// A feed creates its publication before its slot, with options that are not the default. Its checkpoint and the comment of
// markPublication each show that it has had a slot.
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
	needsMark := risksDisk && published && !followed && err == nil
	if needsMark {
		err = conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_publication WHERE pubname = $1 AND `+isMarked+`)`, s.slot).Scan(&followed)
	}
	if code(err) == insufficientPrivilege { // for pg_control_system, so there is no mark
		err = nil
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

// markPublication records that the feed has had a slot, in a place that survives a failover and the loss of Redis. It does
// nothing unless the user owns the publication.
func (s *source) markPublication(ctx context.Context, conn *pgx.Conn) error {
	var statement string
	err := conn.QueryRow(ctx, `
		SELECT format('COMMENT ON PUBLICATION %I IS %L', pubname, concat_ws(E'\n', `+comment+`, `+mark+`)) FROM pg_publication
		WHERE pubname = $1 AND pg_has_role(pubowner, 'USAGE') AND NOT `+isMarked, s.slot).Scan(&statement)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil
	} else if err != nil {
		return err
	}
	// Neither a missing standby nor an event trigger may hold up the feed.
	return execDDL(ctx, conn, "SET LOCAL synchronous_commit = local; SET LOCAL statement_timeout = '2s'; "+statement)
}
