package codec

import (
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"reflect"
	"sync"
	"testing"
	"time"
	"uuid"
)

// hiddenText encodes its unexported text as a JSON string.
type hiddenText struct{ text []byte }

func (q hiddenText) MarshalJSON() ([]byte, error) { return json.Marshal(string(q.text)) }

func TestJSON_RejectsOnlyInvalidUTF8(t *testing.T) {
	type embedded struct{ Text string }
	type row struct {
		*embedded
		Raw     json.RawMessage
		Bytes   []byte
		Skipped string `json:"-"`
		At      time.Time
		Any     any
	}
	valid := row{Raw: json.RawMessage(`"\ufffd"`), Bytes: []byte{0xff}, Skipped: "\xff", At: time.Now()}
	if _, err := Default[row]().Append(nil, valid); err != nil {
		t.Errorf("valid JSON was rejected: %v", err)
	}
	for _, invalid := range []any{"\xff", []string{"\xff"}, map[string]int{"\xff": 1}, hiddenText{[]byte{0xff}}, row{embedded: &embedded{"\xff"}}} {
		valid.Any = invalid
		if _, err := Default[row]().Append(nil, valid); err != errInvalidUTF8 {
			t.Errorf("%#v: %v", invalid, err)
		}
	}
}

// optional stores the value behind an unexported pointer.
type optional[T any] struct{ value *T }

func (o optional[T]) MarshalJSON() ([]byte, error)     { return json.Marshal(o.value) }
func (o *optional[T]) UnmarshalJSON(data []byte) error { return json.Unmarshal(data, &o.value) }

// account stores only its name. Its other fields are binary, or lead to shared memory.
type account struct {
	name    string
	hash    []byte
	created time.Time
	self    *account
}

func (a account) MarshalJSON() ([]byte, error)     { return json.Marshal(a.name) }
func (a *account) UnmarshalJSON(data []byte) error { return json.Unmarshal(data, &a.name) }

// tokens has only the methods of encoding/json/v2.
type tokens struct{ text string }

func (s tokens) MarshalJSONTo(enc *jsontext.Encoder) error { return jsonv2.MarshalEncode(enc, s.text) }
func (s *tokens) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	return jsonv2.UnmarshalDecode(dec, &s.text)
}

// appended has AppendText, but not MarshalText.
type appended struct{ text string }

func (a appended) AppendText(dst []byte) ([]byte, error) { return append(dst, a.text...), nil }

// renamed cannot be decoded, writes its name twice, and has a link that it omits.
type renamed struct {
	Name   string
	Parent *renamed
}

func (r *renamed) MarshalJSON() ([]byte, error) {
	return json.Marshal(map[string]string{"name": r.Name, "title": r.Name})
}

// guarded is shared with other goroutines.
type guarded struct {
	mu    sync.Mutex
	names map[int]string
}

// The output of a marshal method is the same for invalid UTF-8 and for a replacement character in valid text.
func TestJSON_TellsReplacedTextFromTheReplacementCharacter(t *testing.T) {
	type note struct{ Text string }
	for _, text := range []string{"a\ufffd", "a\xff", "\ufffd\xff"} {
		var want error
		if text != "a\ufffd" {
			want = errInvalidUTF8
		}
		owner := account{name: text, hash: []byte{0xff}, created: time.Now()}
		owner.self = &owner
		child := &renamed{Name: text}
		child.Parent = child
		shared := &note{text}
		for _, v := range []any{
			owner,
			child,
			*child,
			[]*note{shared, shared},
			[]any{uuid.Max(), time.Now(), text},
			[]any{uuid.Max(), shared, shared},
			optional[map[time.Time]string]{&map[time.Time]string{time.Now(): text}},
			optional[any]{new(any(shared))},
			optional[any]{new(any(hiddenText{[]byte(text)}))},
			hiddenText{[]byte(text)},
			tokens{text},
			appended{text},
			map[appended]int{{text}: 1},
			optional[string]{&text},
			optional[[]note]{&[]note{{"b"}, {text}}},
			optional[map[string]int]{&map[string]int{text: 0}},
			optional[map[int]string]{&map[int]string{1: text}},
			optional[any]{new(any(note{text}))},
			optional[any]{new(any(map[string]any{"a": text}))},
		} {
			if _, err := Default[any]().Append(nil, v); err != want {
				t.Errorf("%T with %q: %v, want %v", v, text, err, want)
			}
		}
	}
}

// service writes only its name.
type service struct {
	name  string
	state *guarded
}

func (s service) MarshalJSON() ([]byte, error) { return json.Marshal(s.name) }

// Iterating over a map while another goroutine writes it would end the process.
func TestJSON_DoesNotReadSynchronizedState(t *testing.T) {
	state := &guarded{names: map[int]string{}}
	var writer sync.WaitGroup
	defer writer.Wait()
	writer.Go(func() {
		for i := range 100_000 {
			state.mu.Lock()
			state.names[i%100] = "\ufffd"
			state.mu.Unlock()
		}
	})
	for range 1000 {
		if _, err := Default[service]().Append(nil, service{"\ufffd", state}); err != nil {
			t.Fatalf("valid text: %v", err)
		}
		if _, err := Default[service]().Append(nil, service{"\xff", state}); err != errInvalidUTF8 {
			t.Fatalf("invalid text: %v", err)
		}
	}
}

func TestUnsupportedByJSON_ReportsInterfaceKeys(t *testing.T) {
	if path := UnsupportedByJSON(reflect.TypeFor[struct{ Counts map[any]int }]()); path != ".Counts" {
		t.Errorf("got %q, want .Counts", path)
	}
}

func TestJSON_SupportsTypesWithTokenMethods(t *testing.T) {
	type shape struct {
		tokens
		Area func() float64
	}
	if path := UnsupportedByJSON(reflect.TypeFor[shape]()); path != "" {
		t.Errorf("%s is reported, although the type encodes itself", path)
	}
}
