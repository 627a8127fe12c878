package tables

import (
	"runtime/debug"
	"testing"

	"github.com/go-nearside/nearside/internal/codec"
	"github.com/go-nearside/nearside/internal/deepcopy"
)

type node struct {
	Value      int
	Next, Root *node
	Leaves     [3]*int
}

func TestEqualInAnyOrder_CountsEqualPartsOfAValueWithACycle(t *testing.T) {
	build := func(depth, last int) deepcopy.Source {
		n := &node{Leaves: [3]*int{new(1), new(2), new(last)}}
		for range depth {
			n = &node{Next: n}
		}
		n.Root = n
		return deepcopy.Source{Value: n}
	}
	for depth := range 2 * partDepth {
		if (ignoredFields{}).equalInAnyOrder(build(depth, 1), build(depth, 2), exact) {
			t.Errorf("a change at the depth %d has no effect", depth)
		}
	}
}

// A chain can exceed codec.MaxDepth if a field that is not hashed lists its nodes.
func TestEqualInAnyOrder_BoundsItsStack(t *testing.T) {
	build := func(last int) deepcopy.Source {
		n := &node{Value: last}
		for range 5 * codec.MaxDepth {
			n = &node{Next: n}
		}
		return deepcopy.Source{Value: n}
	}
	defer debug.SetMaxStack(debug.SetMaxStack(32 << 20))
	if (ignoredFields{}).equalInAnyOrder(build(1), build(2), exact) {
		t.Error("the chains are equal")
	}
}
