package mysqlfeed

import (
	"cmp"
	"context"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"time"
)

// commitID identifies a transaction for the check of its visibility. On MariaDB it is the position of its end.
// On MySQL it is the sequence number of its GTID; a transaction from another server with the same number only
// prolongs the wait.
type commitID uint64

// invisible returns the transactions that other sessions cannot see yet. Both servers send a transaction before
// the storage engine commits it, and long before if they wait for a semisynchronous replica.
func (r *reader) invisible(ctx context.Context, ids []commitID) ([]commitID, error) {
	if !r.db.mariaDB {
		owned, err := r.db.ownedGTIDs(ctx)
		if err != nil {
			return nil, err
		}
		return slices.DeleteFunc(ids, func(id commitID) bool { return !slices.Contains(owned, id) }), nil
	}
	sample, err := r.db.sampleCommits(ctx)
	if err != nil {
		return nil, err
	}
	endsTransaction := sample.at == position(r.lastCommit.Load()) || slices.Contains(ids, commitID(sample.at))
	visible := r.commits.observe(sample, endsTransaction)
	return slices.DeleteFunc(ids, func(id commitID) bool { return position(id) <= visible }), nil
}

// present returns a position to read from without a checkpoint, and the transactions before it that may not be
// visible yet.
func (s *session) present(ctx context.Context, server *serverState) (position, []commitID, error) {
	if !s.db.mariaDB {
		owned, err := s.db.ownedGTIDs(ctx)
		return server.end, owned, err
	}
	sample, err := s.db.sampleCommits(ctx)
	return sample.at, []commitID{commitID(sample.at - 1)}, err // not known to be the end of a transaction
}

var ownedGTID = regexp.MustCompile(`(\d+)#`)

// ownedGTIDs returns the transactions of MySQL that have a GTID but have not finished committing.
func (d *database) ownedGTIDs(ctx context.Context) (ids []commitID, err error) {
	row, err := d.row(ctx, "SELECT @@global.gtid_mode, @@global.gtid_owned")
	if err != nil {
		return nil, err
	}
	for _, match := range ownedGTID.FindAllStringSubmatch(row[1], -1) {
		n, _ := strconv.ParseUint(match[1], 10, 64)
		ids = append(ids, commitID(n))
	}
	return ids, checkGTIDMode(row[0])
}

// commitSample is the progress of MariaDB's commits.
type commitSample struct {
	at      position // the snapshot position
	groups  uint64   // the number of group commits
	waiting bool     // a commit waits for a semisynchronous replica
	time    time.Time
}

func (d *database) sampleCommits(ctx context.Context) (s commitSample, err error) {
	status, err := d.pairs(ctx, `SHOW GLOBAL STATUS WHERE variable_name IN
		('Binlog_snapshot_file', 'Binlog_snapshot_position', 'Binlog_group_commits', 'Rpl_semi_sync_master_wait_sessions')`)
	if err != nil {
		return s, err
	}
	s.groups, _ = strconv.ParseUint(status["binlog_group_commits"], 10, 64)
	s.waiting = cmp.Or(status["rpl_semi_sync_master_wait_sessions"], "0") != "0"
	s.time = time.Now()
	s.at, err = parsePosition(status["binlog_snapshot_file"], status["binlog_snapshot_position"])
	return s, err
}

// commitTracker determines up to which position the transactions of MariaDB are visible.
//
// The snapshot position normally is the end of the last committed transaction. However, a rotation or a binlog
// checkpoint event moves it past the two groups that can be between the log and their commit. Unless it is known
// to end a transaction, it therefore counts only after two more groups have committed, or after a second in which
// no commit was seen waiting.
type commitTracker struct {
	mu      sync.Mutex
	visible position     // guarded by mu
	awaited commitSample // the oldest sample beyond visible; guarded by mu
}

func (t *commitTracker) observe(now commitSample, endsTransaction bool) (visible position) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if endsTransaction {
		t.visible = max(t.visible, now.at)
	}
	switch then := &t.awaited; {
	case now.groups >= then.groups+2:
		t.visible = max(t.visible, then.at)
	case now.waiting || then.waiting:
		then.waiting = now.waiting
		then.time = now.time
	case now.time.Sub(then.time) >= time.Second:
		t.visible = max(t.visible, then.at)
	}
	if t.awaited.at <= t.visible {
		t.awaited = now
	}
	return t.visible
}
