package read

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// When the caller that started a shared load is canceled, only that caller gets the error. The load continues
// for the others and is not repeated.
func TestGet_FirstCallerCancellationDoesNotFailOthers(t *testing.T) {
	type traceKey struct{}
	policy := cache.Policy{TTL: time.Minute}

	// open returns a cache whose loader exposes its context, honors it, and waits at a gate.
	open := func(t *testing.T, namespace string) (in *Peer, rows *cache.Cache[string, Record], source *Records, loads chan context.Context) {
		source = NewRecords("a", "b", "c")
		loads = make(chan context.Context, 16)
		in = OpenPeer(t, namespace)
		rows = NewCache(t, in, func(ctx context.Context, keys []string) (map[string]Record, error) {
			loads <- ctx
			return source.Load(ctx, keys)
		}, policy)
		return in, rows, source, loads
	}
	checkKept := func(t *testing.T, namespace string, in *Peer, rows *cache.Cache[string, Record], key string) {
		t.Helper()
		AwaitIdle(t, in.Client)
		if r, err := rows.GetResult(t.Context(), key); err != nil || r.Tier != cache.TierLocal {
			t.Errorf("%s afterwards: %+v, %v; it should be cached in the process", key, r, err)
		}
		other := NewCache(t, OpenPeer(t, namespace), NewRecords().Load, policy)
		if r, err := other.GetResult(t.Context(), key); err != nil || r.Tier != cache.TierRedis {
			t.Errorf("%s in another process: %+v, %v; it should be cached in Redis", key, r, err)
		}
	}

	t.Run("Get", func(t *testing.T) {
		namespace := NewNamespace(t)
		in, rows, source, loads := open(t, namespace)
		in.Client.AllowContextKey(traceKey{})
		letGo := source.Hold(t)
		ctx1, cancel1 := context.WithCancel(context.WithValue(t.Context(), traceKey{}, "trace"))
		defer cancel1()
		first := Start(func() (Record, error) { return rows.Get(ctx1, "a") })
		loadCtx := <-loads
		var others []<-chan Answer[Record]
		for range 19 {
			others = append(others, Start(func() (Record, error) { return rows.Get(t.Context(), "a") }))
		}
		Eventually(t, "19 callers joined", func() bool { return rows.Stats().Joined == 19 })

		cancel1()
		if a := Receive(t, "a call returns", first); !errors.Is(a.Err, context.Canceled) {
			t.Errorf("the first caller got %+v, want context.Canceled", a)
		}
		if err := loadCtx.Err(); err != nil {
			t.Errorf("the loader's context ended with the first caller's: %v", err)
		}
		if loadCtx.Value(traceKey{}) != "trace" {
			t.Error("the loader does not see the values of the first caller's context")
		}
		letGo()
		for i, other := range others {
			if a := Receive(t, "a call returns", other); a.Err != nil || a.Value != (Record{Key: "a", Version: 1}) {
				t.Errorf("caller %d got %+v", i+2, a)
			}
		}
		if source.Calls() != 1 {
			t.Errorf("%d loads, want 1", source.Calls())
		}
		checkKept(t, namespace, in, rows, "a")
	})

	t.Run("GetMany", func(t *testing.T) {
		namespace := NewNamespace(t)
		in, rows, source, loads := open(t, namespace)
		letGo := source.Hold(t)
		ctx1, cancel1 := context.WithCancel(t.Context())
		defer cancel1()
		first := Start(func() (map[string]Record, error) { return rows.GetMany(ctx1, []string{"a", "b"}) })
		loadCtx := <-loads
		one := Start(func() (Record, error) { return rows.Get(t.Context(), "a") })
		many := Start(func() (map[string]Record, error) { return rows.GetMany(t.Context(), []string{"b", "c"}) })
		<-loads // of c
		Eventually(t, "both joined", func() bool { return rows.Stats().Joined == 2 })

		cancel1()
		if a := Receive(t, "a call returns", first); !errors.Is(a.Err, context.Canceled) {
			t.Errorf("the first caller got %+v, want context.Canceled", a)
		}
		if err := loadCtx.Err(); err != nil {
			t.Errorf("the loader's context ended with the first caller's: %v", err)
		}
		letGo()
		if a := Receive(t, "a call returns", one); a.Err != nil || a.Value != (Record{Key: "a", Version: 1}) {
			t.Errorf("the Get that joined got %+v", a)
		}
		if a := Receive(t, "a call returns", many); a.Err != nil || len(a.Value) != 2 || a.Value["b"] != (Record{Key: "b", Version: 1}) || a.Value["c"] != (Record{Key: "c", Version: 1}) {
			t.Errorf("the GetMany that joined got %+v", a)
		}
		if source.Calls() != 2 {
			t.Errorf("%d loads, want 1 of a and b, 1 of c", source.Calls())
		}
		checkKept(t, namespace, in, rows, "a")
		checkKept(t, namespace, in, rows, "b")
	})

	t.Run("NobodyIsLeft", func(t *testing.T) {
		in, rows, source, loads := open(t, NewNamespace(t))
		letGo := source.Hold(t)
		ctx1, cancel1 := context.WithCancel(t.Context())
		defer cancel1()
		first := Start(func() (Record, error) { return rows.Get(ctx1, "a") })
		loadCtx := <-loads
		cancel1()
		if a := Receive(t, "a call returns", first); !errors.Is(a.Err, context.Canceled) {
			t.Errorf("the first caller got %+v, want context.Canceled", a)
		}
		Eventually(t, "the load is canceled", func() bool { return loadCtx.Err() != nil })
		letGo()
		if row, err := rows.Get(t.Context(), "a"); err != nil || row != (Record{Key: "a", Version: 1}) {
			t.Errorf("a caller after the last waiter left got %+v, %v", row, err)
		}
		AwaitIdle(t, in.Client)
	})
}

// A caller with a short deadline must not have to wait for another caller's slow load.
func TestGet_WaiterLeavesAtItsOwnDeadline(t *testing.T) {
	in := OpenPeer(t, NewNamespace(t))
	source := NewRecords("a", "hit")
	rows := NewCache(t, in, source.Load, cache.Policy{TTL: time.Minute})
	if _, err := rows.Get(t.Context(), "hit"); err != nil {
		t.Fatal(err)
	}
	AwaitIdle(t, in.Client)
	letGo := source.Hold(t)
	first := Start(func() (Record, error) { return rows.Get(t.Context(), "a") })
	Eventually(t, "the load began", func() bool { return source.Calls() == 2 })

	// The load does not end before all of these have returned.
	deadline := func(t *testing.T) context.Context {
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		t.Cleanup(cancel)
		return ctx
	}
	t.Run("Get", func(t *testing.T) {
		ctx := deadline(t)
		if a := Receive(t, "a call returns", Start(func() (Record, error) { return rows.Get(ctx, "a") })); !errors.Is(a.Err, context.DeadlineExceeded) {
			t.Errorf("got %+v, want context.DeadlineExceeded", a)
		}
	})
	t.Run("Fetch", func(t *testing.T) {
		ctx := deadline(t)
		a := Receive(t, "a call returns", Start(func() (Record, error) {
			return rows.Fetch(ctx, "a", func(context.Context) (Record, error) { return Record{}, errors.New("loaded twice") })
		}))
		if !errors.Is(a.Err, context.DeadlineExceeded) {
			t.Errorf("got %+v, want context.DeadlineExceeded", a)
		}
	})
	t.Run("GetMany", func(t *testing.T) {
		ctx := deadline(t)
		a := Receive(t, "a call returns", Start(func() (map[string]Record, error) { return rows.GetMany(ctx, []string{"a", "hit"}) }))
		var failed *cache.KeyErrors[string]
		if !errors.As(a.Err, &failed) || len(failed.ByKey) != 1 || !errors.Is(failed.ByKey["a"], context.DeadlineExceeded) {
			t.Errorf("got the error %v, want context.DeadlineExceeded for a alone", a.Err)
		}
		if len(a.Value) != 1 || a.Value["hit"] != (Record{Key: "hit", Version: 1}) {
			t.Errorf("got %+v, want the row that was there", a.Value)
		}
	})
	if n := rows.Stats().Joined; n != 3 {
		t.Errorf("%d joined, want 3", n)
	}

	letGo()
	if a := Receive(t, "a call returns", first); a.Err != nil || a.Value != (Record{Key: "a", Version: 1}) {
		t.Errorf("the first caller got %+v", a)
	}
	if source.Calls() != 2 {
		t.Errorf("%d loads of a, want 1", source.Calls()-1)
	}
	AwaitIdle(t, in.Client)
	if n := rows.Stats().InFlight; n != 0 {
		t.Errorf("%d flights are left", n)
	}
}

// Flights are pooled, but one that another caller can still see must not be reused.
func TestGet_SharedFlightIsNotReused(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second) // a reused flight may never wake its waiters
	defer cancel()
	w := NewWorld(t)
	i := w.Instance(t, func(s *Setup) { s.Policy.LocalTTL = cache.Off })
	keys := make([]string, 8)
	for n := range keys {
		keys[n] = fmt.Sprint("k", n)
		w.Put(keys[n], keys[n])
	}
	if _, err := i.GetMany(ctx, keys); err != nil {
		t.Fatal(err)
	}
	AwaitIdle(t, i.Client)
	var callers sync.WaitGroup
	for n := range 16 {
		callers.Go(func() {
			for round := range 400 {
				key := keys[(round+n%2)%len(keys)] // half of the callers read the same key
				if v, err := i.Get(ctx, key); v != key || err != nil {
					t.Errorf("Get(%s) = %q, %v", key, v, err)
					return
				}
				if n%4 > 0 {
					continue
				}
				batch := []string{keys[round%8], keys[(round+3)%8], keys[round%8], keys[(round+5)%8]}
				m, err := i.GetMany(ctx, batch)
				if len(m) != 3 || err != nil {
					t.Errorf("GetMany(%q) = %v, %v", batch, m, err)
					return
				}
				for key, v := range m {
					if v != key {
						t.Errorf("GetMany: %s is %q", key, v)
					}
				}
			}
		})
	}
	callers.Wait()
	if n := i.Stats().Joined; n == 0 {
		t.Error("no flight was shared, so nothing was tested")
	}
}

// onceCodec runs a callback in its first Decode.
type onceCodec struct {
	times atomic.Int32
	do    func()
}

func (*onceCodec) Append(dst []byte, v string) ([]byte, error) { return append(dst, v...), nil }

func (c *onceCodec) Decode(data []byte) (string, error) {
	if c.times.Add(1) == 1 {
		c.do()
	}
	return string(data), nil
}

// A caller reads Redis for its waiters in its own goroutine, which a codec can end with runtime.Goexit.
func TestGet_AbortedReaderReleasesWaiters(t *testing.T) {
	reads := map[string]func(t *testing.T, rows *cache.Cache[string, string]){
		"Get":     func(t *testing.T, rows *cache.Cache[string, string]) { _, _ = rows.Get(t.Context(), "k") },
		"GetMany": func(t *testing.T, rows *cache.Cache[string, string]) { _, _ = rows.GetMany(t.Context(), []string{"k"}) },
	}
	for name, read := range reads {
		t.Run(name, func(t *testing.T) {
			w := NewWorld(t)
			w.Put("k", V1)
			MustDo(t, w.Instance(t).Set(t.Context(), "k", V1))
			client := Open(t, w.Server.Client(t), cache.Config{Namespace: w.Namespace, ReadBudget: Patience, WriteBudget: Patience})
			rows, err := cache.New(client, "users", w.Load, cache.Policy{TTL: time.Minute, LocalTTL: cache.Off},
				cache.Hooks[string, string]{Codec: &onceCodec{do: runtime.Goexit}})
			MustDo(t, err)
			ended := make(chan any)
			go func() {
				defer close(ended)
				read(t, rows)
				t.Error("the codec did not end the goroutine")
			}()
			Receive(t, "the end of the first", ended)
			Receive(t, "the next caller", Start(func() (string, error) { return rows.Get(t.Context(), "k") })).Must(t, V1)
		})
	}
	t.Run("the flight's waiters get an error", func(t *testing.T) {
		w := NewWorld(t)
		gate := NewGate(t)
		rows, err := cache.New(w.Instance(t).Client, "others", w.Load, cache.Policy{TTL: time.Minute, LocalTTL: cache.Off},
			cache.Hooks[string, string]{Codec: &onceCodec{do: func() {}}})
		MustDo(t, err)
		MustDo(t, rows.Set(t.Context(), "k", V1)) // decodes once, to read back
		other, err := cache.New(Open(t, w.Server.Client(t), cache.Config{Namespace: w.Namespace, ReadBudget: Patience}), "others", w.Load,
			cache.Policy{TTL: time.Minute, LocalTTL: cache.Off}, cache.Hooks[string, string]{Codec: &onceCodec{do: func() {
				_ = gate.Pass(t.Context())
				runtime.Goexit()
			}}})
		MustDo(t, err)
		go func() { _, _ = other.Get(t.Context(), "k") }()
		gate.Await(t, "the codec")
		joined := Start(func() (string, error) { return other.Get(t.Context(), "k") })
		Eventually(t, "the second caller joined", func() bool { return other.Stats().Joined == 1 })
		gate.Open()
		var panicked *cache.PanicError
		if a := Receive(t, "the joined caller", joined); !errors.As(a.Err, &panicked) {
			t.Errorf("%+v; want a PanicError", a)
		}
	})
}
