package deepcopy_test

import (
	"reflect"
	"sync"
	"testing"

	"github.com/go-nearside/nearside/internal/deepcopy"
)

type cloner interface{ clone() cloner }

// counter points to itself, so a copy must not be moved.
type counter struct {
	mu   sync.Mutex
	self *counter
	n    int
}

func newCounter(n int) *counter {
	c := &counter{n: n}
	c.self = c
	return c
}

func (c *counter) clone() cloner {
	c.mu.Lock()
	defer c.mu.Unlock()
	return newCounter(c.n)
}

// named gets the method of its counter, which would lose the name.
type named struct {
	*counter
	name string
}

type callback struct {
	Run   func()
	calls []int
}

func TestCopy_PassesEachPartWithAFuncToIt(t *testing.T) {
	type whole struct {
		first, same, None *counter
		list              [1][]*named
		byName            map[string]any
		callback          *callback
		parent            *whole
	}
	copier := deepcopy.NewCopier(
		deepcopy.Func{Type: reflect.TypeFor[cloner](), Copy: func(v reflect.Value) reflect.Value { return reflect.ValueOf(v.Interface().(cloner).clone()) }},
		deepcopy.Func{Type: reflect.TypeFor[callback](), Copy: func(v reflect.Value) reflect.Value {
			c := v.Interface().(callback)
			c.calls = append([]int{}, c.calls...)
			return reflect.ValueOf(c)
		}})
	for _, aliased := range []bool{false, true} {
		original := &whole{
			first: newCounter(1), list: [1][]*named{{{newCounter(2), "b"}}}, byName: map[string]any{"c": named{newCounter(3), "c"}}, callback: &callback{calls: []int{4}},
		}
		if aliased {
			original.same = original.first
			original.parent = original
		}
		source, err := copier.New(original)
		if err != nil {
			t.Fatal(err)
		}
		for range 2 {
			copied, err := copier.Copy(source)
			if err != nil {
				t.Fatal(err)
			}
			got := copied.(*whole)
			if !reflect.DeepEqual(got, original) || aliased && (got.same != got.first || got.parent != got) {
				t.Fatalf("got %+v, want %+v", got, original)
			}
			for _, c := range []*counter{got.first, got.list[0][0].counter, got.byName["c"].(named).counter} {
				if c.self != c {
					t.Error("a counter was moved")
				}
				c.n++
			}
			got.callback.calls[0]++
		}
	}
}
