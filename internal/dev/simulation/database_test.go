package simulation

import (
	"context"
	"errors"
	"time"
)

// row is one version of a database row. Versions rise across all rows.
type row struct {
	id        int
	version   uint64
	committed time.Duration

	exists, deleted bool // deleted is a soft delete
	email, group    int
}

// owns reports whether the unique index on the email leads to the row.
func (r row) owns(email int) bool { return r.exists && !r.deleted && r.email == email }

// tag returns the tag of the row's entry.
func (r row) tag() string {
	if !r.exists {
		return tagOf(rows, 0)
	}
	return tagOf(rows, r.group)
}

// database holds every version of each row. Its methods require world.mu.
type database struct {
	versions [][]row // by id, oldest first
	last     uint64
}

// newDatabase returns a database in which all rows but the last exist.
func newDatabase(keys int) *database {
	db := &database{versions: make([][]row, keys), last: 100} // the length of a version does not change
	for id := range keys {
		db.versions[id] = []row{{id: id, version: db.last, committed: -everything, exists: id < keys-1, email: id, group: id % groups}}
	}
	return db
}

// history returns the versions of a row, which need not be one of the table's.
func (db *database) history(id int) []row {
	if id >= len(db.versions) {
		return []row{{id: id, committed: -everything}}
	}
	return db.versions[id]
}

// latest returns the last version of a row up to a time that meets a condition.
func (db *database) latest(id int, at time.Duration, matches func(row) bool) (found row, ok bool) {
	for _, r := range db.history(id) {
		if r.committed <= at && matches(r) {
			found, ok = r, true
		}
	}
	return found, ok
}

func (db *database) row(id int, at time.Duration) row {
	r, _ := db.latest(id, at, func(row) bool { return true })
	return r
}

func (db *database) owner(email int, at time.Duration) (id int, ok bool) {
	for id := range db.versions {
		if db.row(id, at).owns(email) {
			return id, true
		}
	}
	return 0, false
}

// commit applies the change of a step and returns the row before and after. A row that cannot have the email
// gets one that is never looked up.
func (db *database) commit(s *step, now time.Duration) (before, after row) {
	id := s.keys[0]
	before = db.row(id, now)
	db.last++
	after = row{id: id, version: db.last, committed: now, exists: s.change != remove, email: s.email, group: s.group}
	if owner, taken := db.owner(s.email, now); s.change == softDelete {
		after.deleted, after.email = true, before.email
	} else if taken && owner != id {
		after.email = emails
	}
	db.versions[id] = append(db.versions[id], after)
	return before, after
}

var errDatabase = errors.New("the database failed")

// query takes as long as a query does. Part of the way through, it calls read with world.mu held and the time as
// of which the database or its replica answers.
func (w *world) query(ctx context.Context, p *process, id int, replica bool, read func(asOf time.Duration)) error {
	w.mu.Lock()
	began, x := w.now(), w.draw(p, queryTime, id)
	total := time.Duration((0.1 + 0.89*x) * float64(w.config.MaxQuery))
	if f := w.active(p, began, slowQueries); f != nil {
		total += time.Duration(x * float64(f.end()-began))
	}
	before := time.Duration(w.draw(p, queryTime, ^id) * float64(min(total, w.config.MaxQuery)))
	busy := &span{start: began}
	w.queries = append(w.queries, busy)
	w.mu.Unlock()
	defer w.locked(func() { busy.end = w.now() })
	if err := p.sleepUntil(ctx, began+before); err != nil {
		return err
	}
	w.locked(func() {
		asOf := w.now()
		if replica {
			asOf -= w.config.Policy.ReplicaLag * 9 / 10
		}
		read(asOf)
	})
	if err := p.sleepUntil(ctx, began+total); err != nil {
		return err
	}
	if w.active(p, began, failingQuery) != nil {
		return errDatabase
	}
	return nil
}
