package rollback

import (
	"context"
	"crypto/sha256"
	_ "embed"
	"encoding/binary"
	"fmt"
	"strconv"
	"time"

	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/transport"
)

// A new mark takes the place of the oldest one if that has reached reuseAfter, or if a primary has maxMarks.
const (
	maxMarks   = 4096
	reuseAfter = 24 * time.Hour
)

const (
	idBytes     = 8
	recordBytes = 16
)

// markID returns the id of the mark with a name.
func markID(name string) string {
	sum := sha256.Sum256([]byte(name))
	return string(sum[:idBytes])
}

// parseMarks returns the times in the key of the marks, by id.
func parseMarks(text string) map[string]int64 {
	marks := map[string]int64{}
	for at := recordBytes; at+recordBytes <= len(text); at += recordBytes {
		marks[text[at:at+idBytes]] = int64(binary.BigEndian.Uint64([]byte(text[at+idBytes : at+recordBytes])))
	}
	return marks
}

//go:embed marks.lua
var marksLua string

var marksScript = transport.NewScript("marks", store.PreludeLua+store.HistoryLua+marksLua).Repeatable()

// Keys returns the keys without a TTL that belong to the marks at a key.
func Keys(marks string) []string { return []string{marks, keys.HistoryKey(marks), copyKey(marks)} }

func copyKey(marks string) string { return marks + ":copy" }

// request has the arguments of marks.lua.
type request struct {
	name       string
	mark       int64
	expected   int64  // an earlier mark is left as it is
	losses     int64  // see history.losses
	olderHeard bool   // see Config.OlderChanges
	runID      string // of the previous reply
}

// reply is the result of marks.lua.
type reply struct {
	stored     int64
	written    bool
	serverTime int64
	created    int64
	earlier    int64
	history    history
	tokens     string
	runID      string
}

// hasForgottenTokens reports whether the ring of the history has overwritten a token. The reply must have the tokens.
func (r *reply) hasForgottenTokens() bool {
	const newestTokens = 3 // they precede the ring
	inRing := len(r.tokens)/tokenBytes - newestTokens
	return inRing > 0 && r.history.count > int64(inRing)
}

// dropped is reply.earlier for a mark that may have made room for another.
const dropped = -1

// exchange raises a mark.
func (w *Watch) exchange(ctx context.Context, key string, q request) (*reply, error) {
	text := func(n int64) string { return strconv.FormatInt(n, 10) }
	reusable := w.markAt(w.Clock.Now()) - reuseAfter.Microseconds() // q.mark may be on the server's clock
	var overdue, olderHeard string
	if w.Overdue != nil {
		overdue = w.Overdue(key)
	}
	if q.olderHeard {
		olderHeard = "1"
	}

	command := marksScript.CommandOf(ctx, []string{key, key + ":none", keys.HistoryKey(key), copyKey(key)},
		markID(q.name), text(q.mark), text(q.expected), text(w.opened), text(maxMarks), text(reusable), overdue, text(q.losses), olderHeard, q.runID)
	if err := w.Send(ctx, command); err != nil {
		return nil, err
	}
	return parseReply(command.Val())
}

func parseReply(value any) (*reply, error) {
	const numbers, length = 5, 8
	values, _ := value.([]any)
	if len(values) != length {
		return nil, fmt.Errorf("unexpected script reply of type %T", value)
	}

	var r reply
	var written int64
	h := &r.history
	scanNumbers(values, &r.stored, &written, &r.serverTime, &r.created, &r.earlier)
	ofHistory, _ := values[numbers].([]any)
	scanNumbers(ofHistory, &h.losses, &h.olderSeen, &h.created, &h.count, &h.stored, &h.removed, &h.replayed)
	r.written = written == 1
	r.tokens, _ = values[numbers+1].(string)
	r.runID, _ = values[numbers+2].(string)
	return &r, nil
}

func scanNumbers(values []any, into ...*int64) {
	for i := range min(len(values), len(into)) {
		*into[i], _ = values[i].(int64)
	}
}
