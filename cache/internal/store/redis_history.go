package store

import (
	"cmp"
	"context"
	"strconv"

	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/internal/servertime"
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

// historyWriter stores the tokens of one cache.
type historyWriter struct {
	redis     *Redis
	singleKey string // of the history unless Redis is a cluster; "" if the cache stores no tokens

	grants, denies bool
}

func newHistoryWriter(r *Redis, settings *Settings) historyWriter {
	h := historyWriter{redis: r, grants: settings.Grants, denies: settings.Denies}
	if settings.Authoritative {
		h.singleKey = keys.HistoryKey(r.singleMarksKey())
	}
	return h
}

func (h *historyWriter) enabled() bool { return h.singleKey != "" }

// deleteKind returns the kind of a change that deletes values. That of a cache without Policy.Access counts as a removal,
// because other processes may already have declared that the cache grants access.
func (h *historyWriter) deleteKind() changeKind {
	switch {
	case h.denies:
		return kindStored
	case h.redis.Bus == nil:
		return kindUnheard
	}
	return kindRemoved
}

// overwriteKind returns the kind of a change that replaces a value.
func (h *historyWriter) overwriteKind() changeKind {
	if h.grants {
		return h.deleteKind()
	}
	return kindStored
}

// unknownHistory takes the place of the key for a cluster node that has not been listed yet.
const unknownHistory = "?"

// keyFor returns the argument with which a script on a key finds the history of its primary.
func (h *historyWriter) keyFor(ctx context.Context, physical string) string {
	switch {
	case !h.enabled():
		return ""
	case !h.redis.Topology.Clustered:
		return h.singleKey
	}
	tag, _ := h.redis.Read.PrimaryTagOf(ctx, physical)
	if tag == "" {
		return unknownHistory
	}
	return keys.HistoryKey(keys.MarksKey(h.redis.Namespace, tag))
}

// send is Redis.send for scripts that may change authoritative values.
func (h *historyWriter) send(ctx context.Context, send Sender, commands []*transport.Command, messages []message) (sent servertime.Client, err error) {
	sent, err = h.redis.send(ctx, send, commands, messages)
	if err == nil && h.enabled() {
		h.recordSeparately(ctx, h.missingTokens(ctx, commands))
	}
	return sent, err
}

// missingToken is the token of a change whose script could not reach a history, as behind a sharding proxy.
type missingToken struct {
	key   string // of the history
	kind  changeKind
	token string // "" means the time at which it is stored
}

func (m missingToken) command(ctx context.Context) *transport.Command {
	return recordScript.Command(ctx, m.key, string(m.kind), m.token)
}

// missingTokens returns those of some scripts. On a cluster, each goes to every primary, because a redirect may have led the
// script to any of them.
func (h *historyWriter) missingTokens(ctx context.Context, commands []*transport.Command) (missing []missingToken) {
	var marksKeys []string
	for _, c := range commands {
		kind, token := unrecordedChange(c)
		if kind == "" {
			continue
		}
		if marksKeys == nil {
			marksKeys = h.knownMarksKeys(ctx, c.Key())
		}
		for _, key := range marksKeys {
			missing = append(missing, missingToken{keys.HistoryKey(key), kind, strconv.FormatInt(token, 10)})
		}
	}
	return missing
}

// unrecordedChange returns the change that a script could not record; see withUnrecorded in lua/report.lua.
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

// knownMarksKeys returns the last result of Redis.MarksKeys, unless that lacks the primary of a key.
func (h *historyWriter) knownMarksKeys(ctx context.Context, physical string) []string {
	listed := h.redis.listedMarksKeys.Load()
	if listed == nil || h.keyFor(ctx, physical) == unknownHistory {
		return h.redis.MarksKeys(ctx)
	}
	return *listed
}

// recordSeparately stores tokens, even if ctx ends. Their changes have been applied, so the caller gets no error, and waits
// only as long as for a read: the server that delays a token need not be that of its key.
func (h *historyWriter) recordSeparately(ctx context.Context, missing []missingToken) {
	if len(missing) == 0 {
		return
	}
	wait, done := context.WithTimeout(ctx, h.redis.Read.Budget())
	defer done()
	started := h.redis.Deletes.Go(func() {
		defer done()
		h.record(context.Background(), h.redis.Write.DoEssential, missing)
	})
	if !started { // the client is closing
		h.record(ctx, h.redis.Write.DoIgnoringBreaker, missing)
		return
	}
	<-wait.Done()
}

// record stores tokens in one round trip, and queues those that fail.
func (h *historyWriter) record(ctx context.Context, send Sender, missing []missingToken) {
	commands := make([]*transport.Command, len(missing))
	for i, m := range missing {
		commands[i] = m.command(ctx)
	}

	label := commands[0].Label()
	tripErr := send(ctx, commands...)
	var firstErr error
	for i, m := range missing {
		if err := resultOf(commands[i], tripErr); err != nil {
			firstErr = cmp.Or(firstErr, err)
			h.recordLater(m)
		}
	}
	if firstErr != nil {
		h.redis.CountError(firstErr, label)
	}
}

// recordLater leaves a token to the upkeep, where one new token stands for all that have failed. The original would claim
// that the data has its change, although a failover may come first. A removal counts as unheard, because a process may
// subscribe between its message and its token.
func (h *historyWriter) recordLater(m missingToken) {
	late := missingToken{key: m.key, kind: kindUnheard}
	if m.kind == kindStored {
		late.kind = kindStored
	}
	inSameSlot := late.key + ":" + string(late.kind)
	h.redis.upkeep.Store(inSameSlot, upkeep{UpkeepToken, late.command})
}
