package feed

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"golang.org/x/sync/errgroup"

	"github.com/go-nearside/nearside/cache"
)

// A source with one consumer at a time, such as a PostgreSQL slot, must know which targets the previous
// consumer covered: the previous deployment may have consumed a table's changes without a rule for them, or the
// table may have been unpublished. Redis therefore stores a checkpoint with the table state of each target
// that was followed continuously. A target with a missing or mismatched entry is invalidated completely, so
// losing the checkpoint only costs an InvalidateAll.
//
// A source that allows concurrent consumers, such as a binary log, stores the state of each target under its
// own key instead, so that releases with different rules do not overwrite each other's progress.

// checkpointKey is the key of the checkpoint for a single consumer.
const checkpointKey = "followed"

// target names what a rule covers. It includes the rule's options, and further rules that are otherwise alike are numbered,
// so that a release that changes or adds one is not mistaken for the previous release. A client without Redis is marked, because its
// invalidations cannot stand in for those of a client with Redis.
func (r *rule) target() string {
	name := fmt.Sprintf("%s > %s, %s", r.table, r.client.Config().Namespace, r.name)
	if options := r.options.fingerprint(); options != "" {
		name += " (options " + options + ")"
	}
	if r.earlier > 0 {
		name += fmt.Sprintf(" (rule %d)", r.earlier+1)
	}
	if r.client.Local() {
		name += " (local)"
	}
	return name
}

// positionField is the checkpoint entry that holds the source position.
const positionField = "place"

// Unfollowed returns the tables whose changes may have been missed, because they have no checkpoint or
// their checkpoint does not lead to the current state. If the source has advanced beyond the
// checkpointed position, another consumer moved it and all tables are returned. Only the active
// consumer may call it. It returns an error if a Redis server is unavailable.
func (s *Sink) Unfollowed(ctx context.Context, states map[string]string, position uint64, leads func(from, to string) bool) (tables []string, err error) {
	if err := s.feed.openCheckpoints(); err != nil {
		return nil, err
	}
	for client, c := range s.feed.checkpoints {
		known, err := c.read(ctx, checkpointKey)
		if err != nil {
			return nil, err
		}
		at, _ := strconv.ParseUint(known[positionField], 10, 64)
		for table, rules := range s.feed.rules {
			state, here := states[table]
			unfollowed := func(r *rule) bool {
				if r.client != client {
					return false
				}
				stored, found := known[r.target()]
				return !found || at < position || !leads(stored, state)
			}
			if here && slices.ContainsFunc(rules, unfollowed) {
				tables = append(tables, table)
			}
		}
	}
	return tables, nil
}

// HasFollowed reports whether [Sink.Follow] has stored a checkpoint under the name of the feed. It returns an error if a
// Redis server is unavailable.
func (s *Sink) HasFollowed(ctx context.Context) (bool, error) {
	if err := s.feed.openCheckpoints(); err != nil {
		return false, err
	}
	var failed error
	for _, c := range s.feed.checkpoints {
		known, err := c.read(ctx, checkpointKey)
		if known != nil {
			return true, nil
		}
		failed = errors.Join(failed, err)
	}
	return false, failed
}

// Follow stores a checkpoint with the followed tables, their states and the source position. If it
// fails, the previous checkpoint may remain, and the source must not acknowledge anything beyond its
// position. If Redis is full, Follow deletes the previous one instead, so that the source can continue.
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
		if err := c.writeOrDelete(ctx, checkpointKey, followed); err != nil {
			return err
		}
	}
	return nil
}

// Save is Follow for a source with concurrent consumers. It stores a state, which includes the position, for each
// target of the given tables. Other targets keep theirs. After an error, including a full Redis, each target has
// either its previous state or the new one.
func (s *Sink) Save(ctx context.Context, states map[string]string) error {
	if err := s.feed.openCheckpoints(); err != nil {
		return err
	}
	var writes errgroup.Group // concurrent writes share their round trips
	for client, c := range s.feed.checkpoints {
		for table, state := range states {
			for _, key := range s.stateKeys(client, table) {
				writes.Go(func() error { return c.write(ctx, key, map[string]string{stateField: state}) })
			}
		}
	}
	return writes.Wait()
}

// Saved returns, by table, the state that [Sink.Save] last stored for each of its targets, or "" if there is none.
//
// The error wraps cache.ErrUnavailable if no Redis server is available. If only some are not, their targets have no
// state, so that the source can continue for the others. Suspended targets are omitted, because they cannot be stale.
func (s *Sink) Saved(ctx context.Context) (map[string][]string, error) {
	if err := s.feed.openCheckpoints(); err != nil {
		return nil, err
	}
	states, unavailable := map[string][]string{}, 0
	for client, c := range s.feed.checkpoints {
		if client.Local() && s.feed.suspension.active() {
			continue
		}
		var err error
		for table := range s.feed.rules {
			for _, key := range s.stateKeys(client, table) {
				var entry map[string]string
				if err == nil {
					entry, err = c.read(ctx, key)
				}
				states[table] = append(states[table], entry[stateField])
			}
		}
		if err == nil {
			continue
		}
		unavailable++
		if unavailable == len(s.feed.checkpoints) || !errors.Is(err, cache.ErrUnavailable) {
			return nil, err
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
