package loading

import (
	"container/list"
	"database/sql"
	"math/big"
	"reflect"
	"sync"
	"testing"
	"time"
)

func TestIsRow_IgnoresTheKey(t *testing.T) {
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
	key := struct{ member member }{member{"acme", 7}}
	for _, c := range []struct {
		value any
		blank bool
	}{
		{session{}, true},
		{session{Of: key.member}, true},
		{session{Extra: name("acme")}, true},
		{session{Extra: uint16(7)}, true},
		{struct{ raw []byte }{[]byte("acme")}, true},
		{[]byte("other"), false},
		{&session{ID: 7, name: "acme", Extra: int64(7), Roles: []string{}}, true},
		{[1]session{{Roles: []string{}}}, true},
		{[2]session{1: {ID: 8}}, false},
		{session{ID: 8}, false},
		{session{ID: 7, Extra: "Ada"}, false},
		{session{Extra: []int{1}}, false},
		{session{Extra: map[string]int{"acme": 7}}, false},
		{session{Roles: []string{"acme"}}, false},
	} {
		if got := !isRow(reflect.ValueOf(c.value), reflect.ValueOf(key)); got != c.blank {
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

func TestIsRow_IgnoresInternalState(t *testing.T) {
	type info struct{ name string }
	type message struct { // like that of protobuf
		state *info
		Text  string
	}
	type columns struct{ Name string }
	type model struct {
		columns
		ID int
	}
	type opaque struct {
		sync.Mutex
		name string
	}
	for name, c := range map[string]struct {
		value any
		isRow bool
	}{
		"only state":             {&message{state: &info{"message"}}, false},
		"state and data":         {&message{state: &info{"message"}, Text: "text"}, true},
		"a promoted field":       {model{columns: columns{"Ada"}}, true},
		"only unexported fields": {big.NewInt(1), true},
		"an embedded lock":       {&opaque{name: "Ada"}, true},
	} {
		if got := isRow(reflect.ValueOf(c.value), reflect.ValueOf("key")); got != c.isRow {
			t.Errorf("%s: got %v", name, got)
		}
		if !hasData(reflect.ValueOf(c.value)) {
			t.Errorf("%s: an audit finds no data", name)
		}
	}
}
