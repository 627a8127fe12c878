package faults

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// A Redis error must not reach the caller while the source is healthy.
func TestOutage_OnlyLoaderErrorsFailAGet(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	// answers checks that all reads succeed as if there were no Redis.
	answers := func(t *testing.T, w *World, i *Instance) {
		t.Helper()
		failure := errors.New("the database is down")
		w.Put("k", V1)
		for range 3 {
			i.MustGet(t, "k", V1)
		}
		if m, err := i.GetMany(t.Context(), []string{"k", "none"}); len(m) != 1 || m["k"] != V1 || err != nil {
			t.Errorf("GetMany = %v, %v", m, err)
		}
		if v, err := i.Get(t.Context(), "none"); !errors.Is(err, cache.ErrNotFound) {
			t.Errorf("Get of a row that is not there = %q, %v", v, err)
		}
		_, err := i.Fetch(t.Context(), "fails", func(context.Context) (string, error) { return "", failure })
		if !errors.Is(err, failure) {
			t.Errorf("the loader's error became %v", err)
		}
		AwaitIdle(t, i.Client)
		w.Put("k", V2)
		if err := i.Invalidate(t.Context(), "k"); err != nil && !errors.Is(err, cache.ErrUnconfirmed) {
			t.Errorf("Invalidate: %v", err)
		}
		i.MustGet(t, "k", V2)
	}
	failing := func(t *testing.T, class string, w *World, i *Instance) {
		t.Helper()
		answers(t, w, i)
		if errs := i.Client.Stats().RedisErrors; errs[class] == 0 {
			t.Errorf("errors of kind %q are not counted: %v", class, errs)
		}
	}

	// The fake server sends this reply to every command.
	for reply, class := range map[string]string{
		"MOVED 1 127.0.0.1:1":                                  "reply",
		"ASK 1 127.0.0.1:1":                                    "reply",
		"CLUSTERDOWN Hash slot not served":                     "cluster_down",
		"TRYAGAIN Multiple keys request during rehashing":      "cluster_down",
		"LOADING Redis is loading the dataset in memory":       "loading",
		"MASTERDOWN Link with MASTER is down":                  "master_down",
		"BUSY Redis is busy running a script":                  "busy",
		"ERR max number of clients reached":                    "max_clients",
		"NOPERM this user has no permissions to run 'get'":     "denied",
		"OOM command not allowed when used memory > maxmemory": "oom",
		"ERR unknown command":                                  "reply",
	} {
		t.Run(reply, func(t *testing.T) {
			t.Parallel()
			w := NewWorld(t)
			addr := serveErrors(t, reply)
			failing(t, class, w, w.Instance(t, func(s *Setup) { s.Redis.Addr = addr }))
		})
	}
	t.Run("READONLY", func(t *testing.T) {
		server := redistest.Start(t)
		MustDo(t, server.Admin().ReplicaOf(t.Context(), "127.0.0.1", "1").Err())
		w := NewWorldOn(t, server)
		failing(t, "read_only", w, w.Instance(t))
	})
	t.Run("OOM", func(t *testing.T) {
		server := redistest.Start(t)
		server.Config(t, "maxmemory", "1")
		w := NewWorldOn(t, server)
		failing(t, "oom", w, w.Instance(t))
	})
	t.Run("refused", func(t *testing.T) {
		server := redistest.Start(t)
		server.Kill(t)
		w := NewWorldOn(t, server)
		failing(t, "transport", w, w.Instance(t, func(s *Setup) { s.Redis.DialerRetries = 1 }))
	})
	t.Run("reset", func(t *testing.T) {
		w := NewWorld(t)
		proxy := redistest.NewProxy(t, w.Server.Addr())
		proxy.Refuse(true)
		failing(t, "transport", w, w.Instance(t, Through(proxy)))
	})
	t.Run("closed by its owner", func(t *testing.T) {
		w := NewWorld(t)
		i := w.Instance(t)
		MustDo(t, i.RDB.Close())
		failing(t, "closed", w, i)
	})
	for name, damage := range map[string]func(t *testing.T, w *World, physical string){
		"WRONGTYPE": func(t *testing.T, w *World, physical string) {
			MustDo(t, w.Server.Admin().LPush(t.Context(), physical, "a list").Err())
		},
		"foreign bytes": func(t *testing.T, w *World, physical string) {
			MustDo(t, w.Server.Admin().Set(t.Context(), physical, "not a frame", 0).Err())
		},
		"no bytes": func(t *testing.T, w *World, physical string) {
			MustDo(t, w.Server.Admin().Set(t.Context(), physical, "", 0).Err())
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := NewWorld(t)
			i := w.Instance(t)
			damage(t, w, i.PhysicalKey(t, "k"))
			damage(t, w, i.PhysicalKey(t, "none"))
			answers(t, w, i)
			AwaitIdle(t, i.Client)
			w.Holds(t, i, "k", V2) // the damage is repaired
		})
	}
}

// A load belongs to all of its waiters, so they must not hang when the caller that started it leaves.
func TestGet_LoadOutlivesItsFirstCaller(t *testing.T) {
	t.Run("its context is canceled", func(t *testing.T) {
		w := NewWorld(t)
		i := w.Instance(t)
		w.Put("k", V1)
		gate := w.Hold(t)
		ctx, cancel := context.WithCancel(t.Context())
		leader := i.StartGet(ctx, "k")
		gate.Await(t, "the load")
		follower := i.StartGet(t.Context(), "k")
		Eventually(t, "the follower joins", func() bool { return i.Stats().Joined == 1 })
		cancel()
		if got := Receive(t, "the leader", leader); !errors.Is(got.Err, context.Canceled) {
			t.Errorf("the leader got %q, %v", got.Value, got.Err)
		}
		gate.Open()
		Receive(t, "the follower", follower).Must(t, V1)
		AwaitIdle(t, i.Client)
		w.Holds(t, i, "k", V1)
		if n := w.Loads(); n != 1 {
			t.Errorf("%d loads, want 1", n)
		}
	})
	t.Run("a follower's deadline ends its own wait", func(t *testing.T) {
		w := NewWorld(t)
		i := w.Instance(t)
		w.Put("k", V1)
		gate, leader := w.StartHeld(t, i, "k")
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		if _, err := i.Get(ctx, "k"); !errors.Is(err, context.DeadlineExceeded) { // while the load is held
			t.Errorf("the follower got %v", err)
		}
		gate.Open()
		Receive(t, "the leader", leader).Must(t, V1)
	})
	t.Run("it panics", func(t *testing.T) {
		w := NewWorld(t)
		gate := NewGate(t)
		var once sync.Once
		i := w.Instance(t, func(s *Setup) {
			s.Policy.LeaseTTL = time.Minute // waiting for the lease to expire would time out the test
			s.Loader = func(ctx context.Context, keys []string) (map[string]string, error) {
				once.Do(func() {
					_ = gate.Pass(ctx)
					panic("no luck")
				})
				return w.Load(ctx, keys)
			}
		})
		other := w.Instance(t)
		w.Put("k", V1)
		leader := i.StartGet(t.Context(), "k")
		gate.Await(t, "the load")
		follower := i.StartGet(t.Context(), "k")
		Eventually(t, "the follower joins", func() bool { return i.Stats().Joined == 1 })
		gate.Open()
		for _, caller := range []<-chan Answer[string]{leader, follower} {
			var panicked *cache.PanicError
			if got := Receive(t, "a caller", caller); !errors.As(got.Err, &panicked) || panicked.Value != "no luck" {
				t.Errorf("a caller got %q, %v", got.Value, got.Err)
			}
		}
		i.MustGet(t, "k", V1)
		AwaitIdle(t, i.Client)
		w.Holds(t, i, "k", V1) // it got a lease, so the first one was released
		other.MustGetFrom(t, "k", V1, cache.TierRedis)
	})
}

// serveErrors starts a server that fails every command after the handshake, and returns its address.
func serveErrors(t testing.TB, reply string) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	MustDo(t, err)
	var wg sync.WaitGroup
	var mu sync.Mutex
	conns := map[net.Conn]bool{}
	wg.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			mu.Lock()
			conns[conn] = true
			mu.Unlock()
			wg.Go(func() {
				defer conn.Close()
				answerErrors(conn, reply)
			})
		}
	})
	t.Cleanup(func() {
		listener.Close()
		mu.Lock()
		for conn := range conns {
			conn.Close()
		}
		mu.Unlock()
		wg.Wait()
	})
	return listener.Addr().String()
}

// answerErrors reads commands until the connection ends.
func answerErrors(conn io.ReadWriter, reply string) {
	in := bufio.NewReader(conn)
	number := func(prefix byte) (int, error) {
		line, err := in.ReadString('\n')
		if err != nil || line[0] != prefix {
			return 0, errors.Join(err, io.ErrUnexpectedEOF)
		}
		return strconv.Atoi(strings.TrimSpace(line[1:]))
	}
	for {
		n, err := number('*')
		if err != nil {
			return
		}
		var name string
		for i := range n {
			size, err := number('$')
			if err != nil {
				return
			}
			word := make([]byte, size+2)
			if _, err := io.ReadFull(in, word); err != nil {
				return
			}
			if i == 0 {
				name = strings.ToLower(string(word[:size]))
			}
		}
		answer := reply
		if name == "hello" || name == "client" {
			answer = "ERR unknown command '" + name + "'"
		}
		if _, err := fmt.Fprintf(conn, "-%s\r\n", answer); err != nil {
			return
		}
	}
}

// A message contains "cache: " once, whichever errors it wraps.
func TestErrors_PrefixAppearsOnce(t *testing.T) {
	w := NewWorld(t)
	i := w.Instance(t)
	MustDo(t, i.Client.Close())
	_, get := i.Get(t.Context(), "k")
	_, many := i.GetMany(t.Context(), []string{"k", "l"})
	_, update := i.Update(t.Context(), "k", func(context.Context) (string, error) { return V1, nil })
	_, again := cache.New(i.Client, "more", LoadText[int], cache.Policy{TTL: time.Hour})
	for name, err := range map[string]error{
		"get": get, "many": many, "update": update, "new": again, "set": i.Set(t.Context(), "k", V1),
		"invalidate": i.Invalidate(t.Context(), "k"), "all": i.InvalidateAll(t.Context()),
	} {
		if !errors.Is(err, cache.ErrClosed) || !strings.HasPrefix(err.Error(), "cache: ") || strings.Count(err.Error(), "cache: ") != 1 {
			t.Errorf("%s: %v", name, err)
		}
	}
}
