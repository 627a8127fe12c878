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
	kindRemoved  changeKind = "removed"  // it has removed or replaced a value that grants access
	kindReplayed changeKind = "replayed" // it has repeated a removal that Redis had lost
)

// removalKind returns the kind of a change that removes or replaces a value.
func (s *redisStore) removalKind() changeKind {
	if s.Grants {
		return kindRemoved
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

// recordCommands returns a command for each change that its script has not recorded.
func (s *redisStore) recordCommands(ctx context.Context, commands []*transport.Command) (records []*transport.Command) {
	listed := false
	for _, c := range commands {
		kind, token := unrecordedChange(c)
		if kind == "" {
			continue
		}
		if !listed && s.historyOf(ctx, c.Key()) == unknownHistory {
			s.redis.Read.PrimaryTags(ctx)
			listed = true
		}
		if key := s.historyOf(ctx, c.Key()); key != unknownHistory {
			records = append(records, recordScript.Command(context.Background(), key, string(kind), strconv.FormatInt(token, 10)))
		}
	}
	return records
}

// sendChanges is Redis.send for scripts that may change authoritative values.
func (s *redisStore) sendChanges(ctx context.Context, send Sender, commands []*transport.Command, messages []message) (sent int64, err error) {
	sent, err = s.redis.send(ctx, send, commands, messages)
	if err == nil && s.Authoritative {
		s.recordSeparately(ctx, commands)
	}
	return sent, err
}
