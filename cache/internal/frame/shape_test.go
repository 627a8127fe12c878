package frame

import (
	"reflect"
	"testing"
	"time"

	"github.com/go-nearside/nearside/invalidation"
)

type pair[A, B any] struct {
	First  A
	Second B
}

func TestShape_NamesTypes(t *testing.T) {
	type User struct{ ID int }
	for want, v := range map[string]any{
		"User":            User{},
		"[]User":          []*User{},
		"map[number]User": map[int64]User{},
		"[]number":        [2]int{},
		"bool":            true,
		"number":          time.Second,
		"text":            "",
		"bytes":           []byte{},
		"Time":            time.Time{},
		"map[text]struct": map[string]struct{}{},
		"Handler":         invalidation.Handler{},
	} {
		if got := ShapeNameOf(reflect.TypeOf(v)); got != want {
			t.Errorf("%T is %q, want %q", v, got, want)
		}
	}
	if got, want := ShapeNameOf(reflect.TypeFor[pair[invalidation.Health, *[]time.Time]]()), "pair[Health,*[]Time]"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
	if a, b := NewShape("OrderConfirmationA"), NewShape("OrderConfirmationB"); a == b {
		t.Error("two names with a common prefix have the same shape")
	}
	if got := NewShape("User").String(); got != "User" {
		t.Errorf("%q", got)
	}
}
