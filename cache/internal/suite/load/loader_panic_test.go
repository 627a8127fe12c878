package load

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// blowUp panics, with a name that is easy to find in the stack.
func blowUp(value any) { panic(value) }

// boomCodec is a JSON codec that panics on demand.
type boomCodec struct {
	appends, decodes atomic.Int32 // the number of calls that will panic
}

func (c *boomCodec) Append(dst []byte, row Record) ([]byte, error) {
	if c.appends.Add(-1) >= 0 {
		blowUp("boom")
	}
	raw, err := json.Marshal(row)
	return append(dst, raw...), err
}

func (c *boomCodec) Decode(data []byte) (row Record, err error) {
	if c.decodes.Add(-1) >= 0 {
		blowUp("boom")
	}
	err = json.Unmarshal(data, &row)
	return row, err
}

// isBoom checks that an error is the panic of blowUp("boom").
func isBoom(t *testing.T, err error) {
	t.Helper()
	var panicked *cache.PanicError
	if !errors.As(err, &panicked) {
		t.Errorf("got the error %v, want a *cache.PanicError", err)
		return
	}
	if panicked.Value != "boom" || !bytes.Contains(panicked.Stack, []byte("blowUp")) {
		t.Errorf("the panic's value is %v, its stack:\n%s", panicked.Value, panicked.Stack)
	}
}

// panicking returns a cache whose first load calls fail once 20 callers are waiting.
func panicking(t *testing.T, fail func(), hooks ...cache.Hooks[string, Record]) (*Peer, *cache.Cache[string, Record], *Records) {
	t.Helper()
	in, source := OpenPeer(t, NewNamespace(t)), NewRecords("a", "b", "c")
	open, calls := make(chan struct{}), atomic.Int32{}
	rows := NewCache(t, in, func(ctx context.Context, keys []string) (map[string]Record, error) {
		if calls.Add(1) == 1 {
			select {
			case <-open:
			case <-ctx.Done():
			}
			fail()
		}
		return source.Load(ctx, keys)
	}, cache.Policy{TTL: time.Minute}, hooks...)
	opened := make(chan struct{})
	go func() {
		defer close(opened)
		for rows.Stats().Joined < 19 && t.Context().Err() == nil {
			time.Sleep(time.Millisecond)
		}
		close(open)
	}()
	t.Cleanup(func() { <-opened })
	return in, rows, source
}

// getTwenty makes 20 concurrent Gets.
func getTwenty(t *testing.T, rows *cache.Cache[string, Record], check func(Answer[Record])) {
	t.Helper()
	var callers []<-chan Answer[Record]
	for range 20 {
		callers = append(callers, Start(func() (Record, error) { return rows.Get(t.Context(), "a") }))
	}
	for _, caller := range callers {
		check(Receive(t, "a call returns", caller))
	}
}

// checkRecovered checks that a panic left no flight or lease, and that the next Get loads and caches.
func checkRecovered(t *testing.T, in *Peer, rows *cache.Cache[string, Record]) {
	t.Helper()
	if n := rows.Stats().InFlight; n != 0 {
		t.Errorf("%d flights are left", n)
	}
	AwaitIdle(t, in.Client)
	if Existing(t, PhysicalKey(t, rows, "a")) != 0 {
		t.Error("a lease is left in Redis")
	}
	if r, err := rows.GetResult(t.Context(), "a"); err != nil || r.Value != (Record{Key: "a", Version: 1}) || r.Why != cache.WhyMiss {
		t.Errorf("the next Get: %+v, %v; want a load that is cached", r, err)
	}
	AwaitIdle(t, in.Client)
	if r, err := rows.GetResult(t.Context(), "a"); err != nil || r.Tier != cache.TierLocal {
		t.Errorf("the Get after that: %+v, %v; it should be a hit", r, err)
	}
}

// A panic in a loader must neither end the process nor block the key. Every waiter gets a PanicError, and the
// next call loads again.
func TestLoader_PanicReachesAllCallersAndFreesTheKey(t *testing.T) {
	t.Run("Loader", func(t *testing.T) {
		in, rows, source := panicking(t, func() { blowUp("boom") })
		getTwenty(t, rows, func(a Answer[Record]) { isBoom(t, a.Err) })
		if source.Calls() != 0 {
			t.Errorf("%d loads before the next Get", source.Calls())
		}
		checkRecovered(t, in, rows)
	})
	t.Run("LoaderWithAnError", func(t *testing.T) {
		boom := errors.New("boom")
		in, rows, _ := panicking(t, func() { blowUp(boom) })
		getTwenty(t, rows, func(a Answer[Record]) {
			var panicked *cache.PanicError
			if !errors.As(a.Err, &panicked) || !errors.Is(a.Err, boom) {
				t.Errorf("got the error %v, want a *cache.PanicError that wraps boom", a.Err)
			}
		})
		checkRecovered(t, in, rows)
	})
	t.Run("LoaderEndsItsGoroutine", func(t *testing.T) {
		in, rows, _ := panicking(t, runtime.Goexit)
		getTwenty(t, rows, func(a Answer[Record]) {
			var panicked *cache.PanicError
			if !errors.As(a.Err, &panicked) {
				t.Errorf("got the error %v, want a *cache.PanicError", a.Err)
			}
		})
		checkRecovered(t, in, rows)
	})
	t.Run("CodecEncodes", func(t *testing.T) {
		codec := &boomCodec{}
		codec.appends.Store(1)
		in, rows, _ := panicking(t, func() {}, cache.Hooks[string, Record]{Codec: codec})
		getTwenty(t, rows, func(a Answer[Record]) { isBoom(t, a.Err) })
		checkRecovered(t, in, rows)
	})
	t.Run("CodecReadsBack", func(t *testing.T) {
		codec := &boomCodec{}
		codec.decodes.Store(1)
		in, rows, _ := panicking(t, func() {}, cache.Hooks[string, Record]{Codec: codec})
		getTwenty(t, rows, func(a Answer[Record]) { isBoom(t, a.Err) })
		checkRecovered(t, in, rows)
	})
	t.Run("CodecOverBytesFromRedis", casePanicOverRedis)
	t.Run("Batch", casePanicInABatch)
	t.Run("Write", casePanicInAWrite)
	t.Run("LoaderReturnsATypedNil", caseTypedNil)
}

// casePanicOverRedis checks that a panic while decoding an entry counts as a miss.
func casePanicOverRedis(t *testing.T) {
	codec := &boomCodec{}
	in, rows, source := panicking(t, func() {}, cache.Hooks[string, Record]{Codec: codec})
	if err := rows.Set(t.Context(), "a", Record{Key: "a", Version: 7}); err != nil {
		t.Fatal(err)
	}
	DropLocal(in.Client)
	codec.decodes.Store(1)
	getTwenty(t, rows, func(a Answer[Record]) {
		if a.Err != nil || a.Value != (Record{Key: "a", Version: 1}) {
			t.Errorf("got %+v, want the loader's row", a)
		}
	})
	if s := rows.Stats(); s.DecodeErrors != 1 || source.Calls() != 1 || s.InFlight > 1 {
		t.Errorf("%d loads, %+v", source.Calls(), s)
	}
	AwaitIdle(t, in.Client)
	if r, err := rows.GetResult(t.Context(), "a"); err != nil || r.Tier != cache.TierLocal || rows.Stats().InFlight != 0 {
		t.Errorf("afterwards: %+v, %v, %d flights", r, err, rows.Stats().InFlight)
	}
}
