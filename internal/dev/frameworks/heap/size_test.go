package heap

import (
	"context"
	"encoding/json"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"
	_ "time/tzdata"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/go-nearside/nearside/cache"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// measured keeps the caches reachable. The runtime releases stopped timers lazily, so a closed cache could otherwise
// be freed during the next measurement.
var measured []interface{ Stats() cache.Stats }

// compareWithHeap loads values concurrently, uses each as a handler would, and compares the estimate of the
// local tier with the heap that the values retain.
func compareWithHeap[V any](t *testing.T, hooks cache.Hooks[int, V], value func(n int) V, use func(V)) {
	const n = 4000
	client, err := cache.OpenLocal(cache.Config{})
	must(t, err)
	defer client.Close()
	c, err := cache.New(client, "model", cache.Single(func(_ context.Context, key int) (V, error) { return value(key), nil }),
		cache.Policy{TTL: time.Hour, LocalEntries: 2 * n}, hooks)
	must(t, err)
	measured = append(measured, c)
	heap := func() int64 {
		runtime.GC()
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	must(t, c.Set(t.Context(), -1, value(0))) // allocates the tables
	before := heap()
	var callers sync.WaitGroup
	for caller := range 4 {
		callers.Go(func() {
			for key := caller; key < n; key += 4 {
				if v, err := c.Get(t.Context(), key); err != nil {
					t.Error(err)
				} else {
					use(v)
				}
			}
		})
	}
	callers.Wait()
	actual, estimate := heap()-before, c.Stats().LocalBytes
	if t.Logf("%d bytes per value, estimated as %d", actual/n, estimate/n); estimate > 2*actual || actual > 2*estimate {
		t.Error("the estimate is off by more than a factor of two")
	}
}

func protobuf[V proto.Message]() cache.Hooks[int, V] {
	return cache.Hooks[int, V]{Codec: cache.NewCodec[V]("protobuf", proto.Marshal, proto.Unmarshal)}
}

func marshal[V proto.Message](m V) { _, _ = proto.Marshal(m) }

// currency decodes to a pointer into a table that all values share.
type currency struct{ rates *[1000]float64 }

var sharedRates [1000]float64

func (currency) MarshalText() ([]byte, error) { return []byte("EUR"), nil }

func (c *currency) UnmarshalText([]byte) error {
	c.rates = &sharedRates
	return nil
}

// event has a time in a zone with a long history, as encoding/json decodes it in New York.
type event struct {
	Name string
	At   time.Time
}

var newYork, _ = time.LoadLocation("America/New_York")

func (e *event) UnmarshalJSON(data []byte) error {
	type plain event
	err := json.Unmarshal(data, (*plain)(e))
	e.At = e.At.In(newYork)
	return err
}

func TestLocalBytes_SharedMemoryIsNotCharged(t *testing.T) {
	t.Run("protobuf", func(t *testing.T) {
		compareWithHeap(t, protobuf[*descriptorpb.DescriptorProto](), func(n int) *descriptorpb.DescriptorProto {
			m := &descriptorpb.DescriptorProto{Name: new(fmt.Sprint("message ", n))}
			for i := range int32(12) {
				m.Field = append(m.Field, &descriptorpb.FieldDescriptorProto{Name: new(strings.Repeat("x", 30)), Number: &i})
			}
			return m
		}, marshal)
	})
	t.Run("protobuf with maps and oneofs", func(t *testing.T) {
		compareWithHeap(t, protobuf[*structpb.Value](), func(n int) *structpb.Value {
			v, _ := structpb.NewValue(map[string]any{"id": n, "name": strings.Repeat("x", 400), "tags": []any{"a", "b"}})
			return v
		}, marshal)
	})
	t.Run("time zone", func(t *testing.T) {
		compareWithHeap(t, cache.Hooks[int, event]{}, func(int) event { return event{"name", time.Now()} }, func(event) {})
	})
	t.Run("registry", func(t *testing.T) {
		compareWithHeap(t, cache.Hooks[int, []currency]{}, func(int) []currency { return make([]currency, 3) }, func([]currency) {})
	})
}
