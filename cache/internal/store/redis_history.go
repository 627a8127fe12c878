package store

import (
	"context"
	"strconv"

	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/internal/transport"
)

// Each change of an authoritative value stores a token in the history of its primary, in the same script. The token is the
// time of the change, so it never repeats, whereas a counter would go back with the data. Data that has a token also has
// all changes before it, so package rollback can tell whether a failover has lost any. lua/history.lua has the layout.

// changeKind says what the loss of a change would mean. The history has the newest token of each kind.
type changeKind string

const (
	kindStored   changeKind = "stored"   // its loss grants no access
	kindRemoved  changeKind = "removed"  // it has removed or replaced a value that may grant access
	kindReplayed changeKind = "replayed" // it has repeated a removal that Redis had lost, so no subscriber can repeat it
	kindUnheard  changeKind = "unheard"  // it is a removal without a message, and gets the tokens of the last two kinds
)

// deleteKind returns the kind of a change that deletes values. That of a cache without Policy.Access counts as a removal,
// because other processes may already have declared that the cache grants access.
func (s *redisStore) deleteKind() changeKind {
	switch {
	case s.Denies:
		return kindStored
	case s.redis.Bus == nil:
		return kindUnheard
	}
	return kindRemoved
}

// overwriteKind returns the kind of a change that replaces a value.
func (s *redisStore) overwriteKind() changeKind {
	if s.Grants {
		return s.deleteKind()
	}
	return kindStored
}

// unknownHistory takes the place of the key for a cluster node that has not been listed yet.
const unknownHistory = "?"

// historyOf returns the argument with which a script on a key finds the history of its primary.
func (s *redisStore) historyOf(ctx context.Context, physical string) string {
	switch {
	case !s.Authoritative:
		return ""
	case !s.redis.Topology.Clustered:
		return s.historyKey
	}
	tag, _ := s.redis.Read.PrimaryTagOf(ctx, physical)
	if tag == "" {
		return unknownHistory
	}
	return keys.HistoryKey(keys.MarksKey(s.redis.Namespace, tag))
}

// unrecordedChange returns the change that a script could not record; see withUnrecorded in lua/history.lua.
func unrecordedChange(c *transport.Command) (kind changeKind, token int64) {
	const kindIndex, tokenIndex = 5, 6
	reply, _ := c.Val().([]any)
	if len(reply) <= tokenIndex {
		return "", 0
	}
	text, _ := reply[kindIndex].(string)
	token, _ = reply[tokenIndex].(int64)
	return changeKind(text), token
}

// recordSeparately records the changes whose scripts could not reach the history, as behind a sharding proxy. That continues
// if ctx ends. A failure is only counted, because the changes have been applied.
func (s *redisStore) recordSeparately(ctx context.Context, commands []*transport.Command) {
	records := s.recordCommands(ctx, commands)
	if len(records) == 0 {
		return
	}

	done := make(chan struct{})
	started := s.redis.Deletes.Go(func() {
		defer close(done)
		tripErr := s.redis.Write.DoEssential(context.Background(), records...)
		if err := resultOf(records[0], tripErr); err != nil {
			s.redis.CountError(err, records[0].Label())
		}
	})
	if !started { // the client is flushing its queues, which has no caller
		_ = s.redis.Write.DoIgnoringBreaker(ctx, records...)
		return
	}
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// recordCommands returns the commands for the changes that their scripts have not recorded. On a cluster, each goes to every
// primary, because a redirect may have led the script to any of them.
func (s *redisStore) recordCommands(ctx context.Context, commands []*transport.Command) (records []*transport.Command) {
	var marksKeys []string
	for _, c := range commands {
		kind, token := unrecordedChange(c)
		if kind == "" {
			continue
		}
		if marksKeys == nil {
			marksKeys = s.knownMarksKeys(ctx, c.Key())
		}
		for _, key := range marksKeys {
			records = append(records, recordScript.Command(context.Background(), keys.HistoryKey(key), string(kind), strconv.FormatInt(token, 10)))
		}
	}
	return records
}

// knownMarksKeys returns the last result of Redis.MarksKeys, unless that lacks the primary of a key.
func (s *redisStore) knownMarksKeys(ctx context.Context, physical string) []string {
	listed := s.redis.listedMarksKeys.Load()
	if listed == nil || s.historyOf(ctx, physical) == unknownHistory {
		return s.redis.MarksKeys(ctx)
	}
	return *listed
}

// sendChanges is Redis.send for scripts that may change authoritative values.
func (s *redisStore) sendChanges(ctx context.Context, send Sender, commands []*transport.Command, messages []message) (sent int64, err error) {
	sent, err = s.redis.send(ctx, send, commands, messages)
	if err == nil && s.Authoritative {
		s.recordSeparately(ctx, commands)
	}
	return sent, err
}
