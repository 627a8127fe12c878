package tables_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/tables"
	"github.com/go-nearside/nearside/internal/dev/fakelog"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/feed"
)

type stringer int

func (stringer) String() string { return "sent" }

// text is like pgtype.Text.
type text struct {
	String string
	Valid  bool
}

type textValuer int

func (*textValuer) TextValue() (text, error) { return text{"sent", true}, nil }

type code string

func (code) TextValue() (text, error) { return text{"sent", true}, nil }

type ulid [16]byte

func (ulid) String() string { return "01ARZ3NDEKTSV4RRFFQ69G5FAV" }

// follows checks that a key depends on its row in a column of a type, and on the others only if that is reported.
func follows[K any](t *testing.T, key K, columnType, stored string, wholeTable bool) {
	t.Helper()
	inWorld(t, func(t *testing.T, w *world) {
		w.log.Columns = map[string][]feed.Column{"t": {{Name: "c", Type: columnType, Key: true}}}
		set := w.newSet(cache.Config{})
		get := tables.Wrap(set, "get", func(K) (int64, error) { return w.queries.Add(1), nil }, tables.Key("t", "c"))
		w.start(set)
		reloads := func(value string) bool {
			return w.reloads(set, func() { _, _ = get(key) }, func() { w.log.Commit("t", nil, fakelog.Row{"c": value}) })
		}
		own, other := reloads(stored), reloads("999")
		reported := strings.Contains(findings(set), "may be spelled differently in t.c")
		if !own || other != wholeTable || reported != wholeTable {
			t.Errorf("%T in %q: reloaded for its row = %t, for another = %t, with the findings %s", key, columnType, own, other, findings(set))
		}
	})
}

func TestKey_DependsOnTheWholeTableIfItsTypeIsNotThatOfItsColumn(t *testing.T) {
	redistest.Slow(t)
	follows(t, stringer(1), "text", "sent", true)
	follows(t, textValuer(1), "order_status", "sent", true)
	follows(t, 7, "varchar(10)", "7abc", true)
	follows(t, 7, "uuid", "0a000000-0000-0000-0000-000000000001", true)
	follows(t, "usr_a", "bigint", "7", true)
	follows(t, "7abc", "int(11)", "8", true)
	follows(t, "01ARZ3NDEKTSV4RRFFQ69G5FAV", "uuid", "0a000000-0000-0000-0000-000000000001", true)
	follows(t, [16]byte{1}, "character varying(26)", "AQAAAAAAAAAAAAAAAAAAAA", true)
	follows(t, opaque{1, 2}, "text", "anything", true)

	follows(t, stringer(1), "smallint", "1", false)
	follows(t, "7", "numeric(20,0)", "7", false)
	follows(t, status(1), "integer_status", "sent", false)
	follows(t, code("s"), "text", "sent", false)
	follows(t, ulid{1}, "char(26)", ulid{}.String(), false)
	follows(t, ulid{0: 10, 15: 1}, "uuid", "0a000000-0000-0000-0000-000000000001", false)
	follows(t, "{0A000000000000000000000000000001}", "uuid", "0a000000-0000-0000-0000-000000000001", false)
}

func TestKey_MatchesItsNumberAndItsLabelInAColumnOfUnknownType(t *testing.T) {
	follows(t, stringer(1), "", "sent", false)
	follows(t, stringer(1), "", "1", false)
	follows(t, textValuer(1), "", "sent", false)
}

func TestStart_ReportsAnIntegerKeyInAColumnOfText(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.log.Columns = map[string][]feed.Column{"t": {{Name: "c", Type: "text", Key: true}}}
		set := w.newSet(cache.Config{})
		tables.Wrap(set, "get", func(stringer) (int, error) { return 1, nil }, tables.Key("t", "c"))
		w.start(set)
		if got := findings(set); !strings.Contains(got, `"get" has a key of the type tables_test.stringer`) {
			t.Errorf("got %s", got)
		}
	})
}

// The result was cached before the feed had read the catalog, with the tag of a text that no row has.
func TestAllowStale_DependsOnTheWholeTableUntilTheColumnIsKnown(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.log.Columns = map[string][]feed.Column{"t": {{Name: "c", Type: "bigint", Key: true}}}
		w.log.Fail(errors.New("no database"))
		set := w.newSet(cache.Config{})
		get := tables.Wrap(set, "get", func(string) (int64, error) { return w.queries.Add(1), nil }, tables.Key("t", "c"), tables.AllowStale())
		suitable := tables.Wrap(set, "masked", func(masked) (int, error) { return 1, nil }, tables.Key("t", "c"), tables.AllowStale())
		w.start(set)
		_, _ = suitable(7)
		change := func() {
			w.log.Fail(nil)
			time.Sleep(time.Minute)
			w.log.Commit("t", nil, fakelog.Row{"c": "7"})
		}
		if !w.reloads(set, func() { _, _ = get("usr_7") }, change) {
			t.Error("the result was kept")
		}
		if got := findings(set); strings.Contains(got, `"masked"`) {
			t.Errorf("got %s", got)
		}
	})
}

func TestChanged_MatchesTheLabelOfAKey(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		get := tables.Wrap(set, "get", func(string) (int64, error) { return w.queries.Add(1), nil }, tables.Key("t", "c"))
		must(t, set.Start(t.Context(), nil))
		if !w.reloads(set, func() { _, _ = get("sent") }, func() { set.Changed(t.Context(), "t", "c", stringer(1)) }) {
			t.Error("the result was kept")
		}
	})
}

type secret string

func (secret) String() string { return "[redacted]" }

type masked int

func (masked) String() string { return "••••" }

type level int

func (l level) String() string { return [...]string{"low"}[l] }

func TestKey_ToleratesStringMethodsThatAreNotLabels(t *testing.T) {
	follows(t, level(7), "", "7", false)
	follows(t, masked(7), "", "7", true)
	follows(t, masked(7), "int", "7", false)
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		get := tables.Wrap(set, "get", func(secret) (int64, error) { return w.queries.Add(1), nil }, tables.Key("t", "c"))
		must(t, set.Start(t.Context(), nil))
		if w.reloads(set, func() { _, _ = get("a") }, func() { set.Changed(t.Context(), "t", "c", secret("b")) }) {
			t.Error("another row has invalidated the result")
		}
	})
}
