package mysqlfeed

import (
	"context"
	"maps"
	"math"
	"slices"
	"time"
)

// resumeFrom returns the checkpoint to read from, if any, and the tables that were not followed up to it. Only
// the creation of one file can be verified, so checkpoints in older files do not count.
func resumeFrom(saved map[string][]string, server *serverState, lost checkpoint) (from checkpoint, late []string) {
	parse := func(state string) (checkpoint, bool) {
		c, ok := parseCheckpoint(state, server)
		isLost := c.run == lost.run && c.created <= lost.created && c.at <= lost.at
		return c, ok && c.at.offset() < math.MaxUint32 && !isLost
	}
	sameFile := func(c checkpoint) bool { return c.created == from.created && c.at.file() == from.at.file() }
	for _, states := range saved {
		for _, state := range states {
			switch c, ok := parse(state); {
			case !ok:
			case sameFile(c):
				from.at = min(from.at, c.at)
			case c.created > from.created || c.created == from.created && c.at > from.at:
				from = c
			}
		}
	}
	for table, states := range saved {
		if slices.ContainsFunc(states, func(state string) bool { c, ok := parse(state); return !ok || !sameFile(c) }) {
			late = append(late, table)
		}
	}
	return from, late
}

// refreshEvery is how often an unchanged checkpoint is rewritten, in case Redis has lost it. It is shorter than
// the lag that a standby would report in the meantime.
const refreshEvery = 5 * time.Second

// saveCheckpoints stores the confirmed position periodically.
func (r *reader) saveCheckpoints(ctx context.Context) error {
	var saved uint64
	var at time.Time
	for {
		if err := pause(ctx, pollInterval); err != nil {
			return err
		}
		if confirmed := r.queue.Confirmed(); (confirmed != saved || time.Since(at) > refreshEvery) && r.save(ctx) {
			saved = confirmed
			at = time.Now()
			r.lost = checkpoint{} // superseded
		}
	}
}

// leave stores a final checkpoint, so that the next reader does not repeat finished work.
func (r *reader) leave(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	r.save(ctx)
}

// save stores the confirmed position, and reports whether it did. If not, the next reader only repeats more work.
func (r *reader) save(ctx context.Context) bool {
	c := checkpoint{run: r.server.run, at: position(r.queue.Confirmed())}
	r.filesMu.Lock()
	c.created = r.files[c.at.file()]
	maps.DeleteFunc(r.files, func(file uint64, _ uint32) bool { return file < c.at.file() })
	r.filesMu.Unlock()
	// Within the second of its creation, a reset could still replace the file with one that looks the same.
	if c.created == 0 || int64(c.created) == r.clock.Load() {
		return false
	}
	problems := r.catalog.Load().problems
	states := map[string]string{}
	for _, table := range r.to.Tables() {
		states[table] = c.String()
		if problems[table] != nil {
			states[table] = ""
		}
	}
	return r.to.Save(ctx, states) == nil
}
