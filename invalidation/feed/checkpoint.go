package feed

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// A source with one consumer at a time, such as a PostgreSQL slot, must know which targets the previous
// consumer covered: an older release may have consumed a table's changes without a rule for them, or the
// table may have been unpublished. Redis therefore stores a checkpoint with the table state of each target
// that was followed continuously. A target with a missing or mismatched entry is invalidated completely, so
// losing the checkpoint only costs an InvalidateAll.
//
// A source that allows concurrent consumers, such as a binary log, stores the state of each target under its
// own key instead, so that releases with different rules do not overwrite each other's progress.

// checkpointCache stores the checkpoint of one client, as a map from target to table state.
type checkpointCache = cache.Cache[string, map[string]string]

const (
	checkpointKey = "followed"
	checkpointTTL = 365 * 24 * time.Hour
)

// target names what a rule covers. Further rules for the same table and cache, or for its tags, are numbered, so
// that a release that adds one is not mistaken for the previous release.
func (r *rule) target() string {
	name := fmt.Sprintf("%s > %s, %s", r.table, r.client.Config().Namespace, r.name)
	if r.earlier > 0 {
		name += fmt.Sprintf(" (rule %d)", r.earlier+1)
	}
	return name
}

// openCheckpoints creates the checkpoint caches on first use.
func (f *Feed) openCheckpoints() error {
	f.opening.Lock()
	defer f.opening.Unlock()
	absent := func(context.Context, string) (map[string]string, error) { return nil, cache.ErrNotFound }
	for client := range f.clients {
		if f.checkpoints[client] != nil {
			continue
		}
		c, err := cache.New(client, "feed "+f.config.Name, cache.Single(absent), cache.Policy{
			TTL: checkpointTTL, NegativeTTL: cache.Off, LocalTTL: cache.Off, LeaseWait: cache.Off, Fallback: cache.FallbackError,
		})
		if err != nil {
			return err
		}
		f.checkpoints[client] = c
	}
	return nil
}

func (f *Feed) closeCheckpoints() {
	for client, c := range f.checkpoints {
		_ = c.Close() // an unconfirmed checkpoint only costs an InvalidateAll later
		delete(f.checkpoints, client)
	}
}

// readCheckpoint returns nil for a missing checkpoint. It takes no lease, which a full Redis would refuse.
func readCheckpoint(ctx context.Context, c *checkpointCache, key string) (map[string]string, error) {
	entry, err := c.GetCached(ctx, key)
	if errors.Is(err, cache.ErrNotCached) || errors.Is(err, cache.ErrNotFound) {
		return nil, nil
	}
	return entry, err
}

// positionField is the checkpoint entry that holds the source position.
const positionField = "place"

// Unfollowed returns the tables whose changes may have been missed, because they have no checkpoint or
// their checkpoint does not lead to the current state. If the source has advanced beyond the
// checkpointed position, another consumer moved it and all tables are returned. Only the active
// consumer may call it.
func (s *Sink) Unfollowed(ctx context.Context, states map[string]string, position uint64, leads func(from, to string) bool) (tables []string, err error) {
	if err := s.feed.openCheckpoints(); err != nil {
		return nil, err
	}
	for client, c := range s.feed.checkpoints {
		known, err := readCheckpoint(ctx, c, checkpointKey)
		if err != nil {
			return nil, err
		}
		at, _ := strconv.ParseUint(known[positionField], 10, 64)
		for table, rules := range s.feed.rules {
			state, here := states[table]
			if here && slices.ContainsFunc(rules, func(r rule) bool {
				mark, marked := known[r.target()]
				return r.client == client && (!marked || at < position || !leads(mark, state))
			}) {
				tables = append(tables, table)
			}
		}
	}
	return tables, nil
}

// Follow stores a checkpoint with the followed tables, their states and the source position. If it
// fails, the source must not acknowledge anything beyond the previous position.
func (s *Sink) Follow(ctx context.Context, states map[string]string, position uint64) error {
	if err := s.feed.openCheckpoints(); err != nil {
		return err
	}
	for client, c := range s.feed.checkpoints {
		followed := map[string]string{positionField: strconv.FormatUint(position, 10)}
		for table, rules := range s.feed.rules {
			state, here := states[table]
			for i := range rules {
				if here && rules[i].client == client {
					followed[rules[i].target()] = state
				}
			}
		}
		if err := checkpointError(c.Set(ctx, checkpointKey, followed)); err != nil {
			return err
		}
	}
	return nil
}

// checkpointError ignores the errors of a write that Redis has answered. If it is full, the missing checkpoint
// costs an InvalidateAll later.
func checkpointError(err error) error {
	if errors.Is(err, cache.ErrUnpublished) || errors.Is(err, cache.ErrNotKept) && !errors.Is(err, cache.ErrUnconfirmed) {
		return nil
	}
	return err
}

// Save is Follow for a source with concurrent consumers. It stores a state, which includes the position, for each
// target of the given tables. Other targets keep theirs.
func (s *Sink) Save(ctx context.Context, states map[string]string) error {
	if err := s.feed.openCheckpoints(); err != nil {
		return err
	}
	var errs []error
	for client, c := range s.feed.checkpoints {
		entries := map[string]map[string]string{}
		for table, state := range states {
			for _, key := range s.stateKeys(client, table) {
				entries[key] = map[string]string{stateField: state}
			}
		}
		errs = append(errs, checkpointError(c.SetMany(ctx, entries)))
	}
	return errors.Join(errs...)
}

// Saved returns, by table, the state that [Sink.Save] last stored for each of its targets, or "" if there is none.
func (s *Sink) Saved(ctx context.Context) (map[string][]string, error) {
	if err := s.feed.openCheckpoints(); err != nil {
		return nil, err
	}
	states := map[string][]string{}
	for client, c := range s.feed.checkpoints {
		for table := range s.feed.rules {
			for _, key := range s.stateKeys(client, table) {
				entry, err := readCheckpoint(ctx, c, key)
				if err != nil {
					return nil, err
				}
				states[table] = append(states[table], entry[stateField])
			}
		}
	}
	return states, nil
}

// stateField is the only entry of a target's own checkpoint.
const stateField = "state"

// stateKeys returns the checkpoint keys of a table's targets in one client. They are hashed to bound their length.
func (s *Sink) stateKeys(client *cache.Client, table string) (keys []string) {
	for _, r := range s.feed.rules[table] {
		if r.client == client {
			keys = append(keys, fmt.Sprintf("%.16x", sha256.Sum256([]byte(r.target()))))
		}
	}
	return keys
}
