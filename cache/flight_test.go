package cache_test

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
)

// When the caller that started a shared load is canceled, only that caller gets the error. The load continues
// for the others and is not repeated.
func TestGet_FirstCallerCancellationDoesNotFailOthers(t *testing.T) {
	type traceKey struct{}
	policy := cache.Policy{TTL: time.Minute}

	// open returns a cache whose loader exposes its context, honors it, and waits at a gate.
	open := func(t *testing.T, namespace string) (in *peer, rows *cache.Cache[string, record], source *records, loads chan context.Context) {
		source = newRecords("a", "b", "c")
		loads = make(chan context.Context, 16)
		in = openPeer(t, namespace)
		rows = newCache(t, in, func(ctx context.Context, keys []string) (map[string]record, error) {
			loads <- ctx
			return source.load(ctx, keys)
		}, policy)
		return in, rows, source, loads
	}
	checkKept := func(t *testing.T, namespace string, in *peer, rows *cache.Cache[string, record], key string) {
		t.Helper()
		in.Idle(t)
		if r, err := rows.GetResult(t.Context(), key); err != nil || r.Tier != cache.TierLocal {
			t.Errorf("%s afterwards: %+v, %v; it should be cached in the process", key, r, err)
		}
		other := newCache(t, openPeer(t, namespace), newRecords().load, policy)
		if r, err := other.GetResult(t.Context(), key); err != nil || r.Tier != cache.TierRedis {
			t.Errorf("%s in another process: %+v, %v; it should be cached in Redis", key, r, err)
		}
	}

	t.Run("Get", func(t *testing.T) {
		namespace := newNamespace(t)
		in, rows, source, loads := open(t, namespace)
		letGo := source.hold(t)
		ctx1, cancel1 := context.WithCancel(context.WithValue(t.Context(), traceKey{}, "trace"))
		defer cancel1()
		first := start(func() (record, error) { return rows.Get(ctx1, "a") })
		loadCtx := <-loads
		var others []<-chan answer[record]
		for range 19 {
			others = append(others, start(func() (record, error) { return rows.Get(t.Context(), "a") }))
		}
		eventually(t, "19 callers joined", func() bool { return rows.Stats().Joined == 19 })

		cancel1()
		if a := receive(t, "a call returns", first); !errors.Is(a.err, context.Canceled) {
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
			if a := receive(t, "a call returns", other); a.err != nil || a.value != (record{"a", 1}) {
				t.Errorf("caller %d got %+v", i+2, a)
			}
		}
		if source.calls() != 1 {
			t.Errorf("%d loads, want 1", source.calls())
		}
		checkKept(t, namespace, in, rows, "a")
	})

	t.Run("GetMany", func(t *testing.T) {
		namespace := newNamespace(t)
		in, rows, source, loads := open(t, namespace)
		letGo := source.hold(t)
		ctx1, cancel1 := context.WithCancel(t.Context())
		defer cancel1()
		first := start(func() (map[string]record, error) { return rows.GetMany(ctx1, []string{"a", "b"}) })
		loadCtx := <-loads
		one := start(func() (record, error) { return rows.Get(t.Context(), "a") })
		many := start(func() (map[string]record, error) { return rows.GetMany(t.Context(), []string{"b", "c"}) })
		<-loads // of c
		eventually(t, "both joined", func() bool { return rows.Stats().Joined == 2 })

		cancel1()
		if a := receive(t, "a call returns", first); !errors.Is(a.err, context.Canceled) {
			t.Errorf("the first caller got %+v, want context.Canceled", a)
		}
		if err := loadCtx.Err(); err != nil {
			t.Errorf("the loader's context ended with the first caller's: %v", err)
		}
		letGo()
		if a := receive(t, "a call returns", one); a.err != nil || a.value != (record{"a", 1}) {
			t.Errorf("the Get that joined got %+v", a)
		}
		if a := receive(t, "a call returns", many); a.err != nil || len(a.value) != 2 || a.value["b"] != (record{"b", 1}) || a.value["c"] != (record{"c", 1}) {
			t.Errorf("the GetMany that joined got %+v", a)
		}
		if source.calls() != 2 {
			t.Errorf("%d loads, want 1 of a and b, 1 of c", source.calls())
		}
		checkKept(t, namespace, in, rows, "a")
		checkKept(t, namespace, in, rows, "b")
	})

	t.Run("NobodyIsLeft", func(t *testing.T) {
		in, rows, source, loads := open(t, newNamespace(t))
		letGo := source.hold(t)
		ctx1, cancel1 := context.WithCancel(t.Context())
		defer cancel1()
		first := start(func() (record, error) { return rows.Get(ctx1, "a") })
		loadCtx := <-loads
		cancel1()
		if a := receive(t, "a call returns", first); !errors.Is(a.err, context.Canceled) {
			t.Errorf("the first caller got %+v, want context.Canceled", a)
		}
		eventually(t, "the load is canceled", func() bool { return loadCtx.Err() != nil })
		letGo()
		if row, err := rows.Get(t.Context(), "a"); err != nil || row != (record{"a", 1}) {
			t.Errorf("a caller after the last waiter left got %+v, %v", row, err)
		}
		in.Idle(t)
	})
}

// A caller with a short deadline must not have to wait for another caller's slow load.
func TestGet_WaiterLeavesAtItsOwnDeadline(t *testing.T) {
	in := openPeer(t, newNamespace(t))
	source := newRecords("a", "hit")
	rows := newCache(t, in, source.load, cache.Policy{TTL: time.Minute})
	if _, err := rows.Get(t.Context(), "hit"); err != nil {
		t.Fatal(err)
	}
	in.Idle(t)
	letGo := source.hold(t)
	first := start(func() (record, error) { return rows.Get(t.Context(), "a") })
	eventually(t, "the load began", func() bool { return source.calls() == 2 })

	// The load does not end before all of these have returned.
	deadline := func(t *testing.T) context.Context {
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		t.Cleanup(cancel)
		return ctx
	}
	t.Run("Get", func(t *testing.T) {
		ctx := deadline(t)
		if a := receive(t, "a call returns", start(func() (record, error) { return rows.Get(ctx, "a") })); !errors.Is(a.err, context.DeadlineExceeded) {
			t.Errorf("got %+v, want context.DeadlineExceeded", a)
		}
	})
	t.Run("Fetch", func(t *testing.T) {
		ctx := deadline(t)
		a := receive(t, "a call returns", start(func() (record, error) {
			return rows.Fetch(ctx, "a", func(context.Context) (record, error) { return record{}, errors.New("loaded twice") })
		}))
		if !errors.Is(a.err, context.DeadlineExceeded) {
			t.Errorf("got %+v, want context.DeadlineExceeded", a)
		}
	})
	t.Run("GetMany", func(t *testing.T) {
		ctx := deadline(t)
		a := receive(t, "a call returns", start(func() (map[string]record, error) { return rows.GetMany(ctx, []string{"a", "hit"}) }))
		var failed *cache.KeyErrors[string]
		if !errors.As(a.err, &failed) || len(failed.ByKey) != 1 || !errors.Is(failed.ByKey["a"], context.DeadlineExceeded) {
			t.Errorf("got the error %v, want context.DeadlineExceeded for a alone", a.err)
		}
		if len(a.value) != 1 || a.value["hit"] != (record{"hit", 1}) {
			t.Errorf("got %+v, want the row that was there", a.value)
		}
	})
	if n := rows.Stats().Joined; n != 3 {
		t.Errorf("%d joined, want 3", n)
	}

	letGo()
	if a := receive(t, "a call returns", first); a.err != nil || a.value != (record{"a", 1}) {
		t.Errorf("the first caller got %+v", a)
	}
	if source.calls() != 2 {
		t.Errorf("%d loads of a, want 1", source.calls()-1)
	}
	in.Idle(t)
	if n := rows.Stats().InFlight; n != 0 {
		t.Errorf("%d flights are left", n)
	}
}

// Flights are pooled, but one that another caller can still see must not be reused.
func TestGet_SharedFlightIsNotReused(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second) // a reused flight may never wake its waiters
	defer cancel()
	w := newWorld(t)
	i := w.instance(t, func(s *setup) { s.policy.LocalTTL = cache.Off })
	keys := make([]string, 8)
	for n := range keys {
		keys[n] = fmt.Sprint("k", n)
		w.put(keys[n], keys[n])
	}
	if _, err := i.GetMany(ctx, keys); err != nil {
		t.Fatal(err)
	}
	i.client.Idle(t)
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
			w := newWorld(t)
			w.put("k", v1)
			mustDo(t, w.instance(t).Set(t.Context(), "k", v1))
			client := open(t, w.server.Client(t), cache.Config{Namespace: w.namespace, ReadBudget: patience, WriteBudget: patience})
			rows, err := cache.New(client, "users", w.load, cache.Policy{TTL: time.Minute, LocalTTL: cache.Off},
				cache.Hooks[string, string]{Codec: &onceCodec{do: runtime.Goexit}})
			mustDo(t, err)
			ended := make(chan any)
			go func() {
				defer close(ended)
				read(t, rows)
				t.Error("the codec did not end the goroutine")
			}()
			receive(t, "the end of the first", ended)
			receive(t, "the next caller", start(func() (string, error) { return rows.Get(t.Context(), "k") })).must(t, v1)
		})
	}
	t.Run("the flight's waiters get an error", func(t *testing.T) {
		w := newWorld(t)
		gate := newGate(t)
		rows, err := cache.New(w.instance(t).client, "others", w.load, cache.Policy{TTL: time.Minute, LocalTTL: cache.Off},
			cache.Hooks[string, string]{Codec: &onceCodec{do: func() {}}})
		mustDo(t, err)
		mustDo(t, rows.Set(t.Context(), "k", v1)) // decodes once, to read back
		other, err := cache.New(open(t, w.server.Client(t), cache.Config{Namespace: w.namespace, ReadBudget: patience}), "others", w.load,
			cache.Policy{TTL: time.Minute, LocalTTL: cache.Off}, cache.Hooks[string, string]{Codec: &onceCodec{do: func() {
				_ = gate.pass(t.Context())
				runtime.Goexit()
			}}})
		mustDo(t, err)
		go func() { _, _ = other.Get(t.Context(), "k") }()
		gate.await(t, "the codec")
		joined := start(func() (string, error) { return other.Get(t.Context(), "k") })
		eventually(t, "the second caller joined", func() bool { return other.Stats().Joined == 1 })
		gate.open()
		var panicked *cache.PanicError
		if a := receive(t, "the joined caller", joined); !errors.As(a.err, &panicked) {
			t.Errorf("%+v; want a PanicError", a)
		}
	})
}
