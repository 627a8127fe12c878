package lookups

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"net/http"
	"reflect"
	"slices"
	"testing"

	"go.opentelemetry.io/otel/trace"
)

type (
	emptyKey  struct{}
	numberKey int
	namedKey  struct{ name string }
	handle    struct{ user, password string }
	fakeTx    struct{}
)

func (fakeTx) Commit(context.Context) error   { return nil }
func (fakeTx) Rollback(context.Context) error { return nil }

func newKeys() *Keys { return &Keys{Allowed: new(Allowed), Warn: func(Use) {}} }

func judge(ks *Keys, outcome Outcome, key, value any) Verdict {
	var log Log
	log.Note(key, value)
	return ks.Judge(&log, outcome, func(_, _ any) Coverage { return NotCovered })
}

// Programs have these names in their code, and entries have their signatures.
func TestNameOf_IsStable(t *testing.T) {
	const path = module + "cache/internal/lookups."
	for want, key := range map[string]any{
		"tenant":                   "tenant",
		"int(3)":                   3,
		path + "emptyKey":          emptyKey{},
		path + "numberKey(2)":      numberKey(2),
		path + "namedKey(request)": &namedKey{"request"},
		path + "handle":            &handle{"ada", "secret"},
		path + "handle(app, user)": handle{"app", "user"},
		"type " + path + "handle":  reflect.TypeFor[handle](),
		"*lookups.namedKey":        (*namedKey)(nil),
	} {
		if got := nameOf(key); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	if got := signatureOf("tenant", 0); got != 0xe9da86d351cf9a76 {
		t.Errorf("got %#x", got)
	}
}

func TestJudge_KnowsWhichValuesAreHarmless(t *testing.T) {
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	for name, test := range map[string]struct {
		key, value any
		private    bool
	}{
		"a string":             {emptyKey{}, "acme", true},
		"a request":            {emptyKey{}, new(http.Request), true},
		"a context":            {emptyKey{}, canceled, true},
		"a key that is a list": {[]int{1}, "acme", true},
		"a key that is NaN":    {math.NaN(), nil, true},
		"a logger":             {emptyKey{}, slog.Default(), false},
		"its attributes":       {emptyKey{}, []slog.Attr{slog.Int("id", 1)}, false},
		"a span":               {"span", trace.SpanFromContext(canceled), false},
		"the server":           {http.ServerContextKey, new(http.Server), false},
		"cancellation":         {cancellationKey, canceled, false},
	} {
		if got := judge(newKeys(), FoundRow, test.key, test.value); got.Private != test.private || got.Absent != 0 {
			t.Errorf("%s: got %+v", name, got)
		}
	}
	if cancellationKey == nil || canceled.Value(cancellationKey) == nil {
		t.Error("the key of package context was not found")
	}
}

func TestJudge_NoDeclarationCoversATransaction(t *testing.T) {
	ks := newKeys()
	ks.Allowed.Add(emptyKey{})
	ks.Declare(emptyKey{})
	if judge(ks, FoundRow, emptyKey{}, "pool").Private || !judge(ks, FoundRow, emptyKey{}, fakeTx{}).Private {
		t.Error("only the transaction is private")
	}
	if got := ks.Carried(context.WithValue(t.Context(), emptyKey{}, fakeTx{}), ks.Latest()); got != InTransaction {
		t.Errorf("got %d", got)
	}
}

func TestJudge_RefusesKeysThatItCannotRemember(t *testing.T) {
	ks := newKeys()
	for i := range 2 * maxKeys {
		if got := judge(ks, FoundRow, numberKey(i), nil); got.Private != (i >= maxKeys) {
			t.Fatalf("key %d: got %+v", i, got)
		}
	}
	if len(ks.all()) != maxKeys || len(ks.Uses()) != 1 {
		t.Errorf("%d keys, and the uses %v", len(ks.all()), ks.Uses())
	}
}

func TestAllowed_DeclaresOnlyOneOfTwoKeysWithTheSameName(t *testing.T) {
	request, tenant := new(int), new(int)
	for declared, want := range map[any]bool{request: false, "int(0)": true} {
		ks := newKeys()
		ks.Allowed.Add(declared)
		if judge(ks, FoundRow, request, "r1").Private || !judge(ks, FoundRow, tenant, "acme").Private {
			t.Errorf("%T has declared the wrong keys", declared)
		}
		if got := judge(ks, FoundRow, request, "r1").Private; got != want {
			t.Errorf("%T: private = %t once the name is ambiguous", declared, got)
		}
	}
}

// lookUp returns the verdict on a load that finds none of some keys.
func lookUp(ks *Keys, keys ...any) Verdict {
	var log Log
	for _, key := range keys {
		log.Note(key, nil)
	}
	return ks.Judge(&log, FoundRow, func(_, _ any) Coverage { return NotCovered })
}

func TestSetOf_KnowsExactlyTheSetsThatItsProcessHasLookedUp(t *testing.T) {
	trace, tenant := new(int), new(int) // they have one name
	common := []any{trace}
	for i := range 40 {
		common = append(common, numberKey(i))
		scoped := append(slices.Clip(common), tenant)
		writer, reader := newKeys(), newKeys()
		lookUp(writer, "only in the writer")
		lookUp(reader, "only in the reader")
		plain, withTenant := writer.SignatureOf(lookUp(writer, common...).Absent), writer.SignatureOf(lookUp(writer, scoped...).Absent)

		lookUp(reader, common...)
		acme := context.WithValue(t.Context(), tenant, "acme")
		if !reader.Suit(acme, reader.SetOf(plain)) || reader.Suit(t.Context(), reader.SetOf(withTenant)) {
			t.Errorf("%d keys: the reader knows the wrong sets", len(common))
		}
		lookUp(reader, scoped...)
		lookUp(reader, common...)
		if s := reader.SetOf(withTenant); !reader.Suit(t.Context(), s) || reader.Suit(acme, s) {
			t.Errorf("%d keys: the entry suits the wrong callers", len(common))
		}
	}
}

func TestSetOf_KnowsTheSetOfAValueThatAnotherProcessHasWritten(t *testing.T) {
	writer, reader := newKeys(), newKeys()
	for _, ks := range []*Keys{writer, reader} {
		lookUp(ks, "tenant")
		lookUp(ks, "region")
	}
	s := reader.SetOf(writer.SignatureOf(writer.OfWrites()))
	if !reader.Suit(t.Context(), s) || len(reader.members(s).keys) != 2 {
		t.Errorf("got the set %d", s)
	}
}

func TestJudge_RefusesSetsThatItCannotRemember(t *testing.T) {
	ks := newKeys()
	for i := range 2 * maxSets {
		if got := lookUp(ks, numberKey(i/64), fmt.Sprint(i%64)); got.Private != (i >= maxSets) {
			t.Fatalf("set %d: got %+v", i, got)
		}
	}
	if len(ks.Uses()) != 1 || !ks.Suit(t.Context(), 1) {
		t.Errorf("got the uses %v", ks.Uses())
	}
}
