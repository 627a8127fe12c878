package read

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// A negative entry must not hide a row that is created later. Invalidate removes it, and it expires after
// NegativeTTL.
func TestNotFound_EndsWhenTheRowIsCreated(t *testing.T) {
	const key = "k"
	policy := cache.Policy{TTL: 10 * time.Minute, NegativeTTL: 30 * time.Second}

	// open returns instances A and B that both have a negative entry. B sees A's changes after its LocalTTL.
	open := func(t *testing.T) (a, b *cache.Cache[string, Record], source *Records) {
		namespace := NewNamespace(t)
		source = NewRecords()
		inA := OpenPeer(t, namespace)
		a = NewCache(t, inA, source.Load, policy)
		short := policy
		short.LocalTTL = 200 * time.Millisecond
		b = NewCache(t, OpenPeer(t, namespace), source.Load, short)

		for i, want := range []cache.Tier{cache.TierLoader, cache.TierLocal} {
			if r, err := a.GetResult(t.Context(), key); !errors.Is(err, cache.ErrNotFound) || r.Tier != want {
				t.Fatalf("call %d on A: %+v, %v; want ErrNotFound from %v", i+1, r, err, want)
			}
			AwaitIdle(t, inA.Client)
		}
		if r, err := b.GetResult(t.Context(), key); !errors.Is(err, cache.ErrNotFound) || r.Tier != cache.TierRedis {
			t.Fatalf("on B: %+v, %v; want ErrNotFound from Redis", r, err)
		}
		if source.Calls() != 1 {
			t.Fatalf("%d loads, want 1", source.Calls())
		}
		if ms := PTTLOf(t, PhysicalKey(t, a, key)); ms <= 0 || ms > 30_000 {
			t.Errorf("PTTL of the negative entry is %d, want up to 30000", ms)
		}
		return a, b, source
	}
	seesImmediately := func(t *testing.T, a *cache.Cache[string, Record], version int) {
		t.Helper()
		if row, err := a.Get(t.Context(), key); err != nil || row != (Record{Key: key, Version: version}) {
			t.Errorf("on A, immediately: %v, %v", row, err)
		}
	}
	seesSoon := func(t *testing.T, b *cache.Cache[string, Record], version int) {
		t.Helper()
		var row Record
		var err error
		Eventually(t, "B sees the row", func() bool { row, err = b.Get(t.Context(), key); return err == nil })
		if row != (Record{Key: key, Version: version}) {
			t.Errorf("on B: %v", row)
		}
	}

	t.Run("Invalidate", func(t *testing.T) {
		a, b, source := open(t)
		source.Write(key, 1)
		if err := a.Invalidate(t.Context(), key); err != nil {
			t.Fatal(err)
		}
		seesImmediately(t, a, 1)
		seesSoon(t, b, 1)
	})
	t.Run("Update", func(t *testing.T) {
		a, b, source := open(t)
		WriteThrough(t, a, key, Record{Key: key, Version: 7})
		if r, err := a.GetResult(t.Context(), key); err != nil || r.Value.Version != 7 || r.Tier != cache.TierLocal {
			t.Errorf("on A, immediately: %+v, %v; want the value from the local tier", r, err)
		}
		if ms := PTTLOf(t, PhysicalKey(t, a, key)); ms <= 30_000 {
			t.Errorf("PTTL of the value is %d: that of the negative entry", ms)
		}
		seesSoon(t, b, 7)
		if source.Calls() != 1 {
			t.Errorf("%d loads: B should have got the value from Redis", source.Calls())
		}
	})
	t.Run("Update", func(t *testing.T) {
		a, b, source := open(t)
		if _, err := a.Update(t.Context(), key, func(context.Context) (Record, error) {
			source.Write(key, 3)
			return Record{Key: key, Version: 3}, nil
		}); err != nil {
			t.Fatal(err)
		}
		seesImmediately(t, a, 3)
		seesSoon(t, b, 3)
		if source.Calls() != 1 {
			t.Errorf("%d loads: the value should have been in both tiers", source.Calls())
		}
	})
	t.Run("NegativeTTL", func(t *testing.T) {
		namespace, source := NewNamespace(t), NewRecords()
		short := cache.Policy{TTL: 10 * time.Minute, NegativeTTL: 150 * time.Millisecond}
		in := OpenPeer(t, namespace)
		a := NewCache(t, in, source.Load, short)
		b := NewCache(t, OpenPeer(t, namespace), source.Load, short)
		if _, err := a.Get(t.Context(), key); !errors.Is(err, cache.ErrNotFound) {
			t.Fatalf("got %v", err)
		}
		AwaitIdle(t, in.Client)
		_, _ = b.Get(t.Context(), key)
		source.Write(key, 1)
		seesSoon(t, a, 1)
		seesSoon(t, b, 1)
	})
	t.Run("CreatedDuringTheLoad", func(t *testing.T) {
		in, source := OpenPeer(t, NewNamespace(t)), NewRecords()
		rows := NewCache(t, in, source.Load, policy)
		letGo := source.Hold(t)
		late := Start(func() (Record, error) { return rows.Get(t.Context(), key) })
		Eventually(t, "the load has seen no row", func() bool { return source.Calls() == 1 })
		source.Write(key, 1)
		if err := rows.Invalidate(t.Context(), key); err != nil {
			t.Fatal(err)
		}
		letGo()
		Receive(t, "a call returns", late) // either result is valid, since the call began before the insert
		AwaitIdle(t, in.Client)
		seesImmediately(t, rows, 1)
	})
}

// Caching a loader's error would prolong a failure of the source, so ErrNotFound is the only error that is
// cached.
func TestNotFound_OtherErrorsAreNotCached(t *testing.T) {
	ordinary := errors.New("connection reset by the database")
	for name, c := range map[string]struct {
		value map[string]Record
		err   error
		is    error
		kept  bool
	}{
		"AnError":                   {err: ordinary, is: ordinary},
		"AWrappedError":             {err: fmt.Errorf("load: %w", ordinary), is: ordinary},
		"DeadlineExceeded":          {err: context.DeadlineExceeded, is: context.DeadlineExceeded},
		"Canceled":                  {err: fmt.Errorf("load: %w", context.Canceled), is: context.Canceled},
		"AValueBesideAnError":       {value: map[string]Record{"k": {Key: "k", Version: 9}}, err: ordinary, is: ordinary},
		"AnErrorOfTheKey":           {err: &cache.KeyErrors[string]{ByKey: map[string]error{"k": ordinary}}, is: ordinary},
		"AValueBesideAnErrorOfIt":   {value: map[string]Record{"k": {Key: "k", Version: 9}}, err: &cache.KeyErrors[string]{ByKey: map[string]error{"k": ordinary}}, is: ordinary},
		"NotFound":                  {err: cache.ErrNotFound, is: cache.ErrNotFound, kept: true},
		"AWrappedNotFound":          {err: fmt.Errorf("load: %w", cache.ErrNotFound), is: cache.ErrNotFound, kept: true},
		"AValueBesideNotFound":      {value: map[string]Record{"k": {Key: "k", Version: 9}}, err: cache.ErrNotFound, is: cache.ErrNotFound, kept: true},
		"NotFoundOfTheKey":          {err: &cache.KeyErrors[string]{ByKey: map[string]error{"k": fmt.Errorf("load: %w", cache.ErrNotFound)}}, is: cache.ErrNotFound, kept: true},
		"AValueBesideNotFoundOfIt":  {value: map[string]Record{"k": {Key: "k", Version: 9}}, err: &cache.KeyErrors[string]{ByKey: map[string]error{"k": cache.ErrNotFound}}, is: cache.ErrNotFound, kept: true},
		"MissingInTheAnswer":        {value: map[string]Record{}, is: cache.ErrNotFound, kept: true},
		"OnlyRowsThatNobodyAskedOf": {value: map[string]Record{"other": {Key: "other", Version: 9}}, is: cache.ErrNotFound}, // the requested row may be among them
	} {
		t.Run(name, func(t *testing.T) {
			namespace, source := NewNamespace(t), NewRecords("k")
			in, calls := OpenPeer(t, namespace), 0
			rows := NewCache(t, in, func(ctx context.Context, keys []string) (map[string]Record, error) {
				if calls++; calls == 1 {
					return c.value, c.err
				}
				return source.Load(ctx, keys)
			}, cache.Policy{TTL: time.Minute})
			other := NewCache(t, OpenPeer(t, namespace), NewRecords("k").Load, cache.Policy{TTL: time.Minute})

			if row, err := rows.Get(t.Context(), "k"); !errors.Is(err, c.is) || row != (Record{}) {
				t.Errorf("the first call: %v, %v; want the error alone", row, err)
			}
			AwaitIdle(t, in.Client)
			if kept := Existing(t, PhysicalKey(t, rows, "k")) == 1; kept != c.kept {
				t.Errorf("cached in Redis: %v, want %v", kept, c.kept)
			}
			if !c.kept {
				if r, err := rows.GetResult(t.Context(), "k"); err != nil || r.Value.Version != 1 || r.Tier != cache.TierLoader || r.Why != cache.WhyMiss {
					t.Errorf("the second call: %+v, %v; want the row from the loader", r, err)
				}
				return
			}
			if r, err := rows.GetResult(t.Context(), "k"); !errors.Is(err, cache.ErrNotFound) || r.Tier != cache.TierLocal || r.Value != (Record{}) {
				t.Errorf("the second call: %+v, %v; want ErrNotFound from the local tier", r, err)
			}
			if r, err := other.GetResult(t.Context(), "k"); !errors.Is(err, cache.ErrNotFound) || r.Tier != cache.TierRedis {
				t.Errorf("in another process: %+v, %v; want ErrNotFound from Redis", r, err)
			}
			if _, err := rows.Get(t.Context(), "other"); !errors.Is(err, cache.ErrNotFound) {
				t.Errorf("an unrequested row: %v; it must not be cached", err)
			}
		})
	}
}

// A load's result is shared with later callers until it is stored, but not beyond its own TTL.
func TestNotFound_IsNotSharedBeyondNegativeTTLDuringItsFill(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		i := w.Instance(t, Valved, WithHeartbeat(SlowHeartbeat), func(s *Setup) { s.Policy.NegativeTTL = 50 * time.Millisecond })
		load, first := w.StartHeld(t, i, "k")
		fill := i.Valve.After(t, i.ScriptOn(t, "k"))
		load.Open()
		if a := Receive(t, "the first result", first); a.Err != cache.ErrNotFound {
			t.Fatalf("got %v, want ErrNotFound", a)
		}
		fill.Await(t, "the fill")
		w.Put("k", V1)
		time.Sleep(51 * time.Millisecond)
		i.MustGet(t, "k", V1)
	})
}
