package data

import (
	"context"
	"database/sql"
	"encoding/json"
	"flag"
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
	_ "time/tzdata"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

var generatedSeeds = flag.Int("generated.seeds", 300, "the number of generated types")

// generated holds a pointer to a value of generatedType. Go cannot instantiate a cache for a type that is built at run time.
type generated struct{ Pointer any }

var generatedType reflect.Type

func (g generated) MarshalJSON() ([]byte, error) { return json.Marshal(g.Pointer) }

func (g *generated) UnmarshalJSON(data []byte) error {
	g.Pointer = reflect.New(generatedType).Interface()
	return json.Unmarshal(data, g.Pointer)
}

// cents has its methods on the pointer.
type cents int64

func (c *cents) MarshalJSON() ([]byte, error) {
	return fmt.Appendf(nil, "%d.%02d", *c/100, *c%100), nil
}

func (c *cents) UnmarshalJSON(data []byte) error {
	var units float64
	err := json.Unmarshal(data, &units)
	*c = cents(math.Round(units * 100))
	return err
}

// generator builds a type and its values from a seed.
type generator struct {
	*rand.Rand
	zone     *time.Location
	ordinary bool // only what must reach Redis
}

func newGenerator(seed uint64) *generator {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 0)), ordinary: seed%2 == 0}
	g.zone = oneOf(g, time.UTC, time.Local, time.FixedZone("X", 3600), Must(time.LoadLocation("America/New_York")), Must(time.LoadLocation("Europe/London")))
	return g
}

func oneOf[T any](g *generator, choices ...T) T { return choices[g.IntN(len(choices))] }

func (g *generator) leaf() any {
	at := time.Unix(g.Int64N(4e9)-1e9, g.Int64N(1e9)).In(g.zone)
	ordinary := []any{
		g.IntN(2) == 0, g.Int64(), uint8(g.IntN(256)), g.NormFloat64(), float32(g.Float64()), oneOf(g, "", "a", "<\ufffd>"), oneOf(g, nil, []byte{}, []byte{0xff}),
		at, sql.NullTime{Time: at, Valid: true}, sql.NullString{}, big.NewInt(g.Int64()), netip.AddrFrom4([4]byte{192, 0, 2, 1}), [2]byte{1, 2},
		oneOf(g, nil, json.RawMessage(`{"a":1}`)), map[string]any{"n": float64(g.IntN(9)), "list": []any{"a", nil, g.Float64()}},
	}
	if g.ordinary {
		return oneOf(g, ordinary...)
	}
	return oneOf(g, append(ordinary, cents(g.IntN(1e6)), "\xff", math.Inf(1), json.RawMessage(`{ "a": "<" }`), at.UTC(), complex(1, 2),
		[]any{g.Int64()}, []any{at}, []any{[]byte{1}, &struct{ N int }{1}}, []any{json.Number("1.0"), 2.0})...)
}

// value returns a value of a new type.
func (g *generator) value(depth int) reflect.Value {
	if depth == 0 {
		return reflect.ValueOf(g.leaf())
	}
	elem := g.value(depth - 1)
	switch g.IntN(7) {
	case 0:
		return elem
	case 1:
		if g.ordinary && isNil(elem) { // JSON has only one null
			return elem
		}
		pointer := reflect.New(elem.Type())
		pointer.Elem().Set(elem)
		return oneOf(g, pointer, pointer, reflect.Zero(pointer.Type()))
	case 2:
		empty := reflect.MakeSlice(reflect.SliceOf(elem.Type()), 0, 4)
		return oneOf(g, reflect.Append(empty, elem, elem), empty, reflect.Zero(empty.Type()))
	case 3:
		key := reflect.ValueOf(oneOf[any](g, "k", 7))
		m := reflect.MakeMap(reflect.MapOf(key.Type(), elem.Type()))
		m.SetMapIndex(key, elem)
		return m
	}
	return g.structOf(elem, g.value(depth-1), g.value(0))
}

func isNil(v reflect.Value) bool {
	return slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Map}, v.Kind()) && v.IsNil()
}

func (g *generator) structOf(values ...reflect.Value) reflect.Value {
	var fields []reflect.StructField
	for i, v := range values {
		f := reflect.StructField{Name: fmt.Sprint("F", i), Type: v.Type()}
		f.Tag = oneOf(g, "", `json:",omitempty"`, reflect.StructTag(fmt.Sprintf(`json:"f%d"`, i)))
		if !g.ordinary && g.IntN(4) == 0 {
			f.Tag = oneOf[reflect.StructTag](g, `json:"-"`, `json:"same"`, `json:",string"`)
		}
		if !g.ordinary && g.IntN(10) == 0 {
			f.Name, f.PkgPath = strings.ToLower(f.Name), "generated"
		}
		fields = append(fields, f)
	}
	s := reflect.New(reflect.StructOf(fields)).Elem()
	for i, v := range values {
		exposed(s.Field(i)).Set(v)
	}
	return s
}

func exposed(field reflect.Value) reflect.Value {
	return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem()
}

func addressed(v reflect.Value) reflect.Value {
	copied := reflect.New(v.Type()).Elem()
	copied.Set(v)
	return copied
}

// dump describes everything that a program can observe of a value. It does not use the library's comparison.
func dump(v reflect.Value) string {
	if !v.IsValid() {
		return "nil"
	}
	switch leaf := v.Interface().(type) {
	case time.Time:
		return fmt.Sprint(leaf.Round(0), leaf.AddDate(0, 6, 0))
	case *big.Int, netip.Addr:
		return fmt.Sprint(leaf)
	}
	var parts []string
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		parts = append(parts, dump(v.Elem()))
	case reflect.Struct:
		for f, field := range addressed(v).Fields() {
			isList := f.Type.Kind() == reflect.Slice || f.Type.Kind() == reflect.Map
			if omitted := strings.Contains(string(f.Tag), "omitempty") && isList && field.Len() == 0; !omitted {
				parts = append(parts, f.Name+dump(exposed(field)))
			}
		}
	case reflect.Slice, reflect.Array, reflect.Map:
		for key, element := range v.Seq2() {
			parts = append(parts, dump(key)+dump(element))
		}
		slices.Sort(parts)
	default:
		return fmt.Sprintf("%T(%#v)", v.Interface(), v.Interface())
	}
	return fmt.Sprint(v.Type(), isNil(v), parts)
}

// erase overwrites all memory that a caller can reach from an addressable value.
func erase(v reflect.Value) {
	switch v.Interface().(type) {
	case time.Time, netip.Addr:
		v.SetZero()
		return
	}
	switch v.Kind() {
	case reflect.Pointer:
		if !v.IsNil() {
			erase(v.Elem())
		}
	case reflect.Interface:
		if !v.IsNil() {
			erase(addressed(v.Elem()))
		}
	case reflect.Struct:
		for _, field := range v.Fields() {
			erase(exposed(field))
		}
	case reflect.Slice:
		for i := range v.Len() {
			erase(v.Index(i))
		}
	case reflect.Map:
		for _, element := range v.Seq2() {
			erase(addressed(element))
		}
		v.Clear()
	}
	v.SetZero()
}

// Every read returns the loader's value, whatever the previous caller has done to its own.
func TestValues_GeneratedTypesEqualTheLoadersValue(t *testing.T) {
	newValue := func(seed uint64) generated {
		return generated{addressed(newGenerator(seed).value(3)).Addr().Interface()}
	}
	load := cache.Single(func(_ context.Context, seed uint64) (generated, error) { return newValue(seed), nil })
	namespace, policy := NewNamespace(t), cache.Policy{TTL: time.Minute}
	a, b := NewCache(t, OpenPeer(t, namespace), load, policy), NewCache(t, OpenPeer(t, namespace), load, policy)

	keptLocal := 0
	for seed := range uint64(*generatedSeeds) {
		want := reflect.ValueOf(newValue(seed).Pointer)
		generatedType = want.Type().Elem()
		read := func(what string, c *cache.Cache[uint64, generated], tiers ...cache.Tier) cache.Tier {
			r, err := c.GetResult(t.Context(), seed)
			got := reflect.ValueOf(r.Value.Pointer)
			if err != nil || dump(got) != dump(want) || !slices.Contains(tiers, r.Tier) {
				t.Fatalf("seed %d, %s, from %v: %v\ngot  %s\nwant %s", seed, what, r.Tier, err, dump(got), dump(want))
			}
			erase(got.Elem())
			AwaitIdle(t, c.Client())
			return r.Tier
		}
		shared := []cache.Tier{cache.TierRedis}
		if !newGenerator(seed).ordinary {
			shared = append(shared, cache.TierLoader)
		}

		read("the first read", a, cache.TierLoader)
		read("a local hit", a, cache.TierLocal)
		read("the next local hit", a, cache.TierLocal)
		if read("another process", b, shared...) == cache.TierLoader {
			keptLocal++
		}
		read("its local hit", b, cache.TierLocal)
		DropLocal(a.Client())
		read("without the local tier", a, shared...)
	}
	if keptLocal < *generatedSeeds/10 {
		t.Errorf("only %d values stayed in the local tier", keptLocal)
	}
}
