package loading

import (
	"reflect"
	"testing"
)

func TestIsBlank_IgnoresTheKey(t *testing.T) {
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
		{session{ID: 7, name: "Ada"}, false},
		{session{Extra: []int{1}}, false},
		{session{Extra: map[string]int{"acme": 7}}, false},
		{session{Roles: []string{"acme"}}, false},
	} {
		if got := isBlank(reflect.ValueOf(c.value), partsOf(reflect.ValueOf(key)), maxBlankDepth); got != c.blank {
			t.Errorf("%+v: got %v", c.value, got)
		}
	}
}
