package byvalue_test

import (
	"database/sql"
	"errors"
	"math/big"
	"net/netip"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"
	"unsafe"

	"github.com/go-nearside/nearside/cache/internal/byvalue"
	"github.com/go-nearside/nearside/internal/dev/anyvalue"
)

const limit = 1 << 15

func textOf[T any](t *testing.T, value T) string {
	t.Helper()
	text, err := byvalue.Append(nil, reflect.ValueOf(&value).Elem(), limit)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func copyOf[T any](value T) T {
	copied, _ := reflect.TypeAssert[T](byvalue.Copy(reflect.ValueOf(&value).Elem()))
	return copied
}

type tree struct {
	Name     *string
	Children []tree
	ByID     map[int8]any
}

func TestAppend_IsTheSameExactlyForEqualValues(t *testing.T) {
	t.Run("lists", checkProperties[struct{ A, B []string }])
	t.Run("nested lists", checkProperties[[][]*int])
	t.Run("maps", checkProperties[map[string]map[bool]string])
	t.Run("pointers", checkProperties[struct{ a, b **bool }])
	t.Run("interfaces", checkProperties[struct{ a, B any }])
	t.Run("trees", checkProperties[tree])
}

// checkProperties also checks that a copy is equal, and stays so when the original is overwritten.
func checkProperties[T any](t *testing.T) {
	const seeds = 3000
	byText := map[string]T{}
	for seed := range uint64(seeds) {
		value, equal := anyvalue.New[T](seed), anyvalue.New[T](seed)
		text := textOf(t, value)
		if other, seen := byText[text]; seen && !reflect.DeepEqual(other, value) {
			t.Fatalf("%#v and %#v have the text %q", other, value, text)
		}
		copied := copyOf(value)
		anyvalue.Overwrite(&value)
		if !reflect.DeepEqual(copied, equal) || textOf(t, copied) != text {
			t.Fatalf("seed %d: the copy is %#v, want %#v", seed, copied, equal)
		}
		byText[text] = equal
	}
	if len(byText) < 10 || len(byText) == seeds {
		t.Errorf("%d distinct values", len(byText))
	}
}

func TestAppend_ReadsTypesWithInternalState(t *testing.T) {
	type date time.Time
	type internal struct {
		at      time.Time
		day     date
		zone    *time.Location
		address netip.Addr
		amount  *big.Int
		phase   complex64
	}
	noon := time.Unix(43200, 0)
	builders := []func() internal{
		func() internal { return internal{} },
		func() internal { return internal{at: noon} },
		func() internal { return internal{at: noon.In(time.FixedZone("", 61))} },
		func() internal { return internal{at: noon.Add(time.Second).In(time.FixedZone("", 60))} },
		func() internal { return internal{day: date(noon.In(time.FixedZone("east", 3600)))} },
		func() internal { return internal{zone: time.UTC} },
		func() internal { return internal{zone: time.FixedZone("UTC", 60)} },
		func() internal { return internal{address: netip.MustParseAddr("fe80::1%a")} },
		func() internal { return internal{address: netip.MustParseAddr("fe80::1%b")} },
		func() internal { return internal{amount: big.NewInt(7)} },
		func() internal { return internal{phase: 1i} },
	}
	seen := map[string]bool{}
	for i, build := range builders {
		original := build()
		text, copied := textOf[any](t, original), copyOf(original)
		if seen[text] || textOf[any](t, build()) != text || !reflect.DeepEqual(copied, original) || copied.address != original.address {
			t.Errorf("value %d has the text %q and the copy %+v", i, text, copied)
		}
		seen[text] = true
	}
}

func TestAppendStored_KeepsTheTextsOfPlainTypes(t *testing.T) {
	value := struct {
		N  int
		at [1]string
		T  sql.NullTime
	}{7, [1]string{"\x00"}, sql.NullTime{Time: time.Unix(0, 0).UTC()}}
	if got := string(byvalue.AppendStored(nil, textOf(t, value))); got != `  7  "\x00"  1970-01-01T00:00:00Z"UTC" false` {
		t.Error(got)
	}
}

func TestAppend_RefusesTwoTypesWithOneName(t *testing.T) {
	type id int
	textOf[any](t, id(1))
	{
		type id int
		if _, err := byvalue.Append(nil, reflect.ValueOf([]any{id(1)}), limit); err == nil {
			t.Error("no error")
		}
	}
}

func TestAppend_StopsAtItsLimit(t *testing.T) {
	cycle := map[int]any{}
	cycle[0] = cycle
	for _, value := range []any{cycle, make([]byte, 1<<20), make([]struct{}, 1<<40), strings.Repeat("x", limit)} {
		if text, err := byvalue.Append(nil, reflect.ValueOf(value), limit); !errors.Is(err, byvalue.ErrTooLong) || len(text) > 2*limit {
			t.Errorf("%T: %d bytes, %v", value, len(text), err)
		}
	}
}

func TestCopy_DoesNotShareTheMemoryOfAString(t *testing.T) {
	buffer := []byte("ada")
	copied := copyOf([]string{unsafe.String(&buffer[0], len(buffer))})
	copy(buffer, "eve")
	if copied[0] != "ada" {
		t.Error(copied)
	}
}

func TestCheck_NamesThePartWithoutAValue(t *testing.T) {
	for want, value := range map[string]any{
		".Less is a function":        struct{ Less func() }{},
		"[] is a channel":            map[int]chan int{},
		".mu is for synchronization": &struct{ mu sync.Mutex }{},
		"[] is an error":             []error{},
	} {
		if err := byvalue.Check(reflect.TypeOf(value)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
