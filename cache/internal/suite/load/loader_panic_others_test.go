package load

import (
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

// The parts of TestLoader_PanicReachesAllCallersAndFreesTheKey about batches, writes and unusual errors.

func casePanicInABatch(t *testing.T) {
	keys := []string{"a", "b", "c"}
	checkWorks := func(t *testing.T, in *Peer, rows *cache.Cache[string, Record]) {
		t.Helper()
		if n := rows.Stats().InFlight; n != 0 {
			t.Errorf("%d flights are left", n)
		}
		AwaitIdle(t, in.Client)
		for _, key := range keys {
			if Existing(t, PhysicalKey(t, rows, key)) != 0 {
				t.Errorf("a lease of %s is left in Redis", key)
			}
		}
		if all, err := rows.GetMany(t.Context(), keys); err != nil || len(all) != 3 {
			t.Errorf("the next GetMany: %v, %v", all, err)
		}
		if n := rows.Stats().LeaseWaits; n != 0 {
			t.Errorf("%d waits for an abandoned lease", n)
		}
	}

	t.Run("Loader", func(t *testing.T) {
		in, source, panics := OpenPeer(t, NewNamespace(t)), NewRecords(keys...), atomic.Int32{}
		panics.Store(1)
		rows := NewCache(t, in, func(ctx context.Context, keys []string) (map[string]Record, error) {
			if panics.Add(-1) >= 0 {
				blowUp("boom")
			}
			return source.Load(ctx, keys)
		}, cache.Policy{TTL: time.Minute})
		all, err := rows.GetMany(t.Context(), keys)
		var failed *cache.KeyErrors[string]
		if !errors.As(err, &failed) || len(failed.ByKey) != 3 || len(all) != 0 {
			t.Fatalf("got %v, %v; want an error for each key", all, err)
		}
		for _, key := range keys {
			isBoom(t, failed.ByKey[key])
		}
		checkWorks(t, in, rows)
	})
	t.Run("Single", func(t *testing.T) {
		in, source, panics := OpenPeer(t, NewNamespace(t)), NewRecords(keys...), atomic.Int32{}
		panics.Store(1)
		rows := NewCache(t, in, cache.Single(func(ctx context.Context, key string) (Record, error) {
			if key == "b" && panics.Add(-1) >= 0 {
				blowUp("boom")
			}
			all, err := source.Load(ctx, []string{key})
			return all[key], err
		}), cache.Policy{TTL: time.Minute})
		all, err := rows.GetMany(t.Context(), keys)
		var failed *cache.KeyErrors[string]
		if !errors.As(err, &failed) || len(failed.ByKey) != 1 || len(all) != 2 {
			t.Fatalf("got %v, %v; want an error for b alone", all, err)
		}
		isBoom(t, failed.ByKey["b"])
		AwaitIdle(t, in.Client)
		if all, err := rows.GetMany(t.Context(), keys); err != nil || len(all) != 3 {
			t.Errorf("the next GetMany: %v, %v", all, err)
		}
	})
	t.Run("Codec", func(t *testing.T) {
		in, codec := OpenPeer(t, NewNamespace(t)), &boomCodec{}
		codec.appends.Store(3)
		rows := NewCache(t, in, NewRecords(keys...).Load, cache.Policy{TTL: time.Minute}, cache.Hooks[string, Record]{Codec: codec})
		_, err := rows.GetMany(t.Context(), keys)
		var failed *cache.KeyErrors[string]
		if !errors.As(err, &failed) || len(failed.ByKey) != 3 {
			t.Fatalf("got %v, want an error for each key", err)
		}
		for _, key := range keys {
			isBoom(t, failed.ByKey[key])
		}
		checkWorks(t, in, rows)
	})
}

func casePanicInAWrite(t *testing.T) {
	open := func(t *testing.T) (*Peer, *cache.Cache[string, Record], *boomCodec) {
		in, codec := OpenPeer(t, NewNamespace(t)), &boomCodec{}
		rows := NewCache(t, in, NewRecords("a").Load, cache.Policy{TTL: time.Minute}, cache.Hooks[string, Record]{Codec: codec})
		if err := rows.Set(t.Context(), "a", Record{Key: "a", Version: 7}); err != nil {
			t.Fatal(err)
		}
		return in, rows, codec
	}
	t.Run("CodecInSet", func(t *testing.T) {
		in, rows, codec := open(t)
		codec.appends.Store(1)
		isBoom(t, rows.Set(t.Context(), "a", Record{Key: "a", Version: 8}))
		checkRecovered(t, in, rows)
	})
	t.Run("Update", func(t *testing.T) {
		in, rows, _ := open(t)
		func() {
			defer func() {
				if v := recover(); v != "boom" {
					t.Errorf("recovered %v: a panic in write must reach its caller", v)
				}
			}()
			_, _ = rows.Update(t.Context(), "a", func(context.Context) (Record, error) { blowUp("boom"); return Record{}, nil })
		}()
		checkRecovered(t, in, rows)
	})
	t.Run("CodecEndsTheGoroutineInUpdate", func(t *testing.T) {
		in := OpenPeer(t, NewNamespace(t))
		exits := atomic.Bool{}
		rows := NewCache(t, in, NewRecords("a").Load, cache.Policy{TTL: time.Minute},
			cache.Hooks[string, Record]{Codec: exitCodec{&exits}})
		if err := rows.Set(t.Context(), "a", Record{Key: "a", Version: 7}); err != nil {
			t.Fatal(err)
		}
		exits.Store(true)
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			_, _ = rows.Update(t.Context(), "a", func(context.Context) (Record, error) { return Record{Key: "a", Version: 1}, nil })
		}()
		<-ended
		exits.Store(false)
		checkRecovered(t, in, rows)
	})
}

// exitCodec is a JSON codec that calls runtime.Goexit while exits is set.
type exitCodec struct{ exits *atomic.Bool }

func (c exitCodec) Append(dst []byte, row Record) ([]byte, error) {
	if c.exits.Load() {
		runtime.Goexit()
	}
	raw, err := json.Marshal(row)
	return append(dst, raw...), err
}

func (c exitCodec) Decode(data []byte) (row Record, err error) {
	err = json.Unmarshal(data, &row)
	return row, err
}

// caseTypedNil checks that a nil *KeyErrors in an error does not make the cache panic.
func caseTypedNil(t *testing.T) {
	in, source, calls := OpenPeer(t, NewNamespace(t)), NewRecords("a"), atomic.Int32{}
	rows := NewCache(t, in, func(ctx context.Context, keys []string) (map[string]Record, error) {
		if calls.Add(1) == 1 {
			var none *cache.KeyErrors[string]
			return nil, none
		}
		return source.Load(ctx, keys)
	}, cache.Policy{TTL: time.Minute, NegativeTTL: cache.Off})
	if row, err := rows.Get(t.Context(), "a"); err == nil || errors.Is(err, context.Canceled) {
		t.Errorf("got %v, %v from a loader that returned nothing", row, err)
	}
	checkRecovered(t, in, rows)
}

// The error may belong to a requested key that the loader spelled differently.
func TestNotFound_NotInferredFromAnErrorForAnotherKey(t *testing.T) {
	w := NewWorld(t)
	calls := 0
	rows := MustNew(t, w.Instance(t).Client, "foreign", func(context.Context, []int) (map[int]string, error) {
		calls++
		return map[int]string{}, &cache.KeyErrors[int]{ByKey: map[int]error{-5: errors.New("the row is locked")}}
	}, cache.Policy{TTL: time.Minute})
	for n := range 3 {
		if _, err := rows.Get(t.Context(), 1); !errors.Is(err, cache.ErrNotFound) {
			t.Errorf("Get = %v", err)
		}
		if calls != n+1 {
			t.Errorf("%d loader calls after %d Gets: the absence was cached", calls, n+1)
		}
	}
	if n := rows.Stats().ForeignRows; n != 3 {
		t.Errorf("ForeignRows = %d, want 3", n)
	}
}
