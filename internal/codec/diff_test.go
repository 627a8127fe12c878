package codec_test

import (
	"database/sql"
	"math"
	bignum "math/big"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/codec"
)

// entity has its own encoding, and an Equal method that compares identities.
type entity struct {
	ID    int
	Email string
}

func (e entity) Equal(other entity) bool      { return e.ID == other.ID }
func (e entity) MarshalJSON() ([]byte, error) { return nil, nil }
func (e *entity) UnmarshalJSON([]byte) error  { return nil }

func TestDiff_ReturnsPaths(t *testing.T) {
	type node struct {
		Price    float64
		At       time.Time
		Addr     netip.Addr
		Big      *bignum.Int
		Raw      []byte
		IP       net.IP
		Labels   []string `json:",omitempty"`
		Extra    map[string]any
		Days     map[time.Time]int
		Spans    map[[2]time.Time]int
		Ratios   map[float64]int
		Links    map[*node]int
		Owner    entity
		Children []*node
		Parent   *node
		Scratch  int `nearside:"transient"`
	}
	family := func(price float64) node {
		parent := new(node)
		parent.Children = []*node{{Price: price, Parent: parent}}
		return *parent
	}
	linked := func() node {
		n := &node{Links: map[*node]int{}}
		n.Links[n] = 1
		return *n
	}
	now := time.Now().In(time.FixedZone("not UTC", 0))
	again := now.In(time.FixedZone("not UTC", 0))
	tokyo := now.In(time.FixedZone("", 9*60*60))
	for _, c := range []struct {
		a, b node
		want []string
	}{
		{node{Price: math.NaN(), At: now, Labels: []string{}, Scratch: 1}, node{Price: math.NaN(), At: now.Round(0)}, nil},
		{node{At: now, Raw: []byte{}, Children: []*node{}}, node{At: now.UTC()}, []string{".At", ".Raw", ".Children"}},
		{node{IP: net.IP{192, 0, 2, 1}}, node{IP: net.IPv4(192, 0, 2, 1)}, nil},
		{node{}, node{Price: 1, At: now, Addr: netip.IPv6Loopback(), Big: new(bignum.Int), Raw: []byte{0}}, []string{".Price", ".At", ".Addr", ".Big", ".Raw"}},
		{node{At: now}, node{At: tokyo}, []string{".At"}},
		{node{Extra: map[string]any{"a": &sql.NullTime{Time: now}}}, node{Extra: map[string]any{"a": &sql.NullTime{Time: tokyo}}}, []string{".Extra[].Time"}},
		{node{Days: map[time.Time]int{now: 1}}, node{Days: map[time.Time]int{tokyo: 1}}, []string{".Days"}},
		{node{Big: bignum.NewInt(1)}, node{Big: bignum.NewInt(2)}, []string{".Big"}},
		{node{Extra: map[string]any{"a": 1}}, node{Extra: map[string]any{"b": 1}}, []string{".Extra"}},
		{node{Extra: map[string]any{"a": 1}}, node{Extra: map[string]any{"a": "1"}}, []string{".Extra[]"}},
		{node{Days: map[time.Time]int{now: 1}}, node{Days: map[time.Time]int{again: 1}}, nil},
		{node{Spans: map[[2]time.Time]int{{now, now}: 1}}, node{Spans: map[[2]time.Time]int{{again, now}: 1}}, nil},
		{node{Ratios: map[float64]int{math.NaN(): 1}}, node{Ratios: map[float64]int{math.NaN(): 1}}, nil},
		{node{Links: map[*node]int{{Price: 1}: 1}}, node{Links: map[*node]int{{Price: 1}: 1}}, nil},
		{linked(), linked(), []string{".Links"}}, // the comparison gives up instead of overflowing the stack
		{node{Owner: entity{1, "a"}}, node{Owner: entity{1, "b"}}, []string{".Owner.Email"}},
		{node{}, family(1), []string{".Children"}},
		{family(1), family(2), []string{".Children[].Price"}},
	} {
		a, b := reflect.ValueOf(c.a), reflect.ValueOf(c.b)
		if got, back := codec.Diff(a, b, nil, nil), codec.Diff(b, a, nil, nil); !slices.Equal(got, c.want) || !slices.Equal(back, c.want) {
			t.Errorf("got %q and in reverse %q, want %q", got, back, c.want)
		}
	}
}
