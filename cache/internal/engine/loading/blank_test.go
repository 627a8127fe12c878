package loading

import (
	"container/list"
	"database/sql"
	"math"
	"math/big"
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

func TestIsRow_IgnoresTheKeyAndInternalState(t *testing.T) {
	type member struct {
		tenant string
		user   int64
	}
	type session struct {
		Of    member
		ID    int64
		name  string
		Extra any
		Roles []string
	}
	type name string
	type limit int
	const id = "01020000-0000-0000-0000-0000000000ff"
	key := struct {
		member   member
		id, page string
		hash     uint64
	}{member{"acme", 7}, id, "12", math.MaxUint64}
	for _, c := range []struct {
		value any
		blank bool
	}{
		{session{}, true},
		{session{Of: key.member}, true},
		{session{Extra: name("acme")}, true},
		{session{Extra: uint16(7)}, true},
		{struct{ raw []byte }{[]byte("acme")}, true},
		{session{Extra: "7"}, true},
		{session{ID: 12}, true},
		{session{ID: -1}, true},
		{struct{ id [16]byte }{[16]byte{1, 2, 15: 0xff}}, true},
		{struct{ id [16]byte }{[16]byte{1, 2}}, false},
		{struct {
			Name string
			limit
		}{limit: 50}, true},
		{[]byte("other"), false},
		{&session{ID: 7, name: "acme", Extra: int64(7), Roles: []string{}}, true},
		{[1]session{{Roles: []string{}}}, true},
		{[2]session{1: {ID: 8}}, false},
		{session{ID: 8}, false},
		{session{ID: 7, name: "Ada"}, true},
		{session{Of: member{tenant: "other"}}, false},
		{session{ID: 7, Extra: "Ada"}, false},
		{session{Extra: []int{1}}, false},
		{session{Extra: map[string]int{"acme": 7}}, false},
		{session{Roles: []string{"acme"}}, false},
	} {
		if got := !isRow(reflect.ValueOf(c.value), partsOf(reflect.ValueOf(key)), exceptState, nil); got != c.blank {
			t.Errorf("%+v: got %v", c.value, got)
		}
	}
}

func TestHasData_IgnoresWhatAConstructorSetsUp(t *testing.T) {
	type date time.Time
	type node struct {
		next *node
		n    int
	}
	type session struct {
		done    chan struct{}
		now     func() time.Time
		expires time.Time
	}
	chain := func(length, last int) *node {
		head := &node{n: last}
		for range length {
			head = &node{next: head}
		}
		return head
	}
	cycle := func(second int) *node {
		head := new(node)
		head.next = &node{next: head, n: second}
		return head
	}
	shared := &struct{ first, second int }{second: 1}
	zone := time.FixedZone("east", 3600)

	for name, c := range map[string]struct {
		value any
		blank bool
	}{
		"a local zero time":            {time.Time{}.Local(), true},
		"a zero time in a zone":        {sql.NullTime{Time: time.Time{}.In(zone)}, true},
		"a zero time of a named type":  {date(time.Time{}.In(zone)), true},
		"an unexported zero time":      {session{expires: time.Time{}.In(zone)}, true},
		"a time":                       {session{expires: time.Unix(1, 0).In(zone)}, false},
		"a location":                   {struct{ Zone *time.Location }{zone}, false},
		"a channel and a function":     {session{done: make(chan struct{}), now: time.Now}, true},
		"a big zero":                   {big.NewInt(0), true},
		"an empty list":                {list.New(), true},
		"a blank cycle":                {cycle(0), true},
		"a cycle with data":            {cycle(1), false},
		"a long blank chain":           {chain(100, 0), true},
		"a long chain with data":       {chain(100, 1), false},
		"a chain that is too long":     {chain(maxFollowed, 0), false},
		"a struct and its first field": {[2]any{&shared.first, shared}, false},
	} {
		if got := !hasData(reflect.ValueOf(c.value)); got != c.blank {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

// message and opaqueMessage have the fields of generated protobuf code. Using a message sets its state.
type (
	MessageState struct{ info *string }

	message struct {
		state     MessageState
		Text      string
		sizeCache int32
	}
	opaqueMessage struct {
		state        MessageState
		hidden       *string
		XXX_presence [1]uint32
	}
)

func (*message) ProtoMessage()       {}
func (*opaqueMessage) ProtoMessage() {}

func TestHasData_IgnoresTransientFieldsAndTheStateOfProtobuf(t *testing.T) {
	type columns struct{ Name string }
	type model struct {
		columns
		Built time.Time `nearside:"transient"`
	}
	type order struct {
		sync.Mutex
		*message
		state string
	}
	type counters struct { // a custom encoding can store these
		total  atomic.Int64
		byName sync.Map
	}
	used := MessageState{new("info")}
	withTotal, withName := new(counters), new(counters)
	withTotal.total.Store(1)
	withName.byName.Store("Ada", 1)

	for name, c := range map[string]struct {
		value   any
		hasData bool
	}{
		"an empty message":         {&message{state: used, sizeCache: 1}, false},
		"a message":                {&message{state: used, Text: "text"}, true},
		"an empty opaque message":  {&opaqueMessage{state: used}, false},
		"an opaque message":        {&opaqueMessage{state: used, hidden: new("text")}, true},
		"a transient field":        {model{Built: time.Now()}, false},
		"a promoted field":         {model{columns: columns{"Ada"}}, true},
		"only unexported fields":   {big.NewInt(1), true},
		"a state beside a message": {&order{state: "paid"}, true},
		"only a lock":              {new(order), false},
		"empty counters":           {new(counters), false},
		"an atomic":                {withTotal, true},
		"a concurrent map":         {withName, true},
	} {
		v := reflect.ValueOf(c.value)
		if data, row := hasData(v), isRow(v, partsOf(reflect.ValueOf("key")), exceptState, nil); data != c.hasData || row != c.hasData {
			t.Errorf("%s: hasData is %v, and isRow is %v", name, data, row)
		}
	}
}

func TestIsRow_IgnoresTransientPaths(t *testing.T) {
	type spec struct {
		Limit, Limits int
		Notes         []string
	}
	type model struct {
		Spec *spec
		Pair [2]spec
	}
	for _, c := range []struct {
		value model
		path  string
		isRow bool
	}{
		{model{Spec: &spec{Limit: 1}}, ".Spec", false},
		{model{Spec: &spec{Limit: 1}}, ".Spec.Limit", false},
		{model{Spec: &spec{Limit: 1}}, ".Spec.Limits", true},
		{model{Spec: &spec{Limits: 1}}, ".Spec.Limit", true},
		{model{Spec: &spec{Limit: 1}}, ".Limit", true},
		{model{Spec: &spec{Notes: []string{"a"}}}, ".Spec.Notes[]", false},
		{model{Pair: [2]spec{1: {Limit: 1}}}, ".Pair[].Limit", false},
		{model{Pair: [2]spec{1: {Limits: 1}}}, ".Pair[].Limit", true},
	} {
		if got := isRow(reflect.ValueOf(c.value), partsOf(reflect.ValueOf("key")), exceptState, paths{".Other", c.path}); got != c.isRow {
			t.Errorf("%+v without %s: got %v", c.value, c.path, got)
		}
	}
}

func TestJSONHasData_IgnoresZeroValuesNamesAndTheKey(t *testing.T) {
	key := partsOf(reflect.ValueOf(42))
	for payload, want := range map[string]bool{
		``:                                     false,
		`null`:                                 false,
		`{"Items":[],"Owner":{"Name":""}}`:     false,
		`[0,0.0,"0.00",false,null,"0s"]`:       false,
		`{"At":"0001-01-01T00:00:00Z"}`:        false,
		`"00000000-0000-0000-0000-0000000000"`: false,
		`{"ID":42,"Text":"42"}`:                false,
		"\x03Ada":                              false,
		`{"ID":43}`:                            true,
		`[null,{"Names":["","Ada"]}]`:          true,
		`"0.05"`:                               true,
		`1e-7`:                                 true,
		`{"Paid":true}`:                        true,
	} {
		if got := jsonHasData([]byte(payload), key); got != want {
			t.Errorf("%q: got %v", payload, got)
		}
	}
}
