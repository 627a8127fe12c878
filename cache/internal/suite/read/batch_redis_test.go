package read

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Callers that wait for one key of a batch must still get their value when the batch's own caller cancels it.
func TestGetMany_CancellationDoesNotFailOtherCallers(t *testing.T) {
	OnBothTransports(t, func(t *testing.T, valved func(*Setup)) {
		const n, at = 700, 650 // the key that another caller wants is in the second round trip
		keys := BatchNames(1, n)
		for name, hold := range map[string]func(t *testing.T, w *World, i *Instance) *Gate{
			"in the load":       func(t *testing.T, w *World, _ *Instance) *Gate { return w.Source.Hold(t) },
			"in the first trip": func(t *testing.T, _ *World, i *Instance) *Gate { return i.Valve.After(t, ARead).Gate },
			"between the trips of the read": func(t *testing.T, _ *World, i *Instance) *Gate {
				return i.Valve.Before(t, func(_ context.Context, cmd redis.Cmder) bool {
					return ARead(context.Background(), cmd) && Holds(cmd, i.PhysicalKey(t, keys[at]))
				}).Gate
			},
			"between the trips of the leases": func(t *testing.T, _ *World, i *Instance) *Gate {
				return i.Valve.Before(t, func(_ context.Context, cmd redis.Cmder) bool {
					return AScript(context.Background(), cmd) && Holds(cmd, i.PhysicalKey(t, keys[at]))
				}).Gate
			},
		} {
			t.Run(name, func(t *testing.T) {
				w := NewWorld(t)
				i := w.Instance(t, valved)
				i.Valve.ExpireDirect.Store(true)
				w.WarmUp(t, i)
				for _, key := range keys {
					w.Put(key, V1)
				}
				before := i.Stats()
				gate := hold(t, w, i)
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				batch := Start(func() (map[string]string, error) { return i.GetMany(ctx, keys) })
				gate.Await(t, "the batch")
				one := i.StartGet(t.Context(), keys[at])
				batchJoined(t, i.Cache, before.Joined+1)
				cancel()
				if a := Receive(t, "a call returns", batch); !errors.Is(a.Err, context.Canceled) { // while the batch is held
					t.Errorf("the canceled caller got %d rows, %v", len(a.Value), a.Err)
				}
				gate.Open()
				Receive(t, "the remaining caller", one).Must(t, V1)
				AwaitIdle(t, i.Client)
				s := i.Stats()
				if loads := s.Loads - before.Loads; loads != n {
					t.Errorf("%d loads for %d keys", loads, n)
				}
				if fills := s.Fills - before.Fills; fills != n {
					t.Errorf("%d of %d keys that were loaded are kept", fills, n)
				}
			})
		}
		t.Run("between the calls of Single", func(t *testing.T) {
			in, source := OpenPeer(t, NewNamespace(t)), NewRecords(keys...)
			rows := NewCache(t, in, cache.Single(func(ctx context.Context, key string) (Record, error) {
				all, err := source.Load(ctx, []string{key})
				return all[key], err
			}), cache.Policy{TTL: time.Minute})
			open := source.Hold(t)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			batch := Start(func() (map[string]Record, error) { return rows.GetMany(ctx, keys[:40]) })
			Eventually(t, "16 calls are running", func() bool { return source.Calls() == 16 })
			one := Start(func() (Record, error) { return rows.Get(t.Context(), keys[39]) })
			batchJoined(t, rows, 1)
			cancel()
			if a := Receive(t, "a call returns", batch); !errors.Is(a.Err, context.Canceled) {
				t.Errorf("the canceled caller got %d rows, %v", len(a.Value), a.Err)
			}
			open()
			if a := Receive(t, "a call returns", one); a.Err != nil || a.Value != (Record{Key: keys[39], Version: 1}) {
				t.Errorf("the remaining caller got %v", a)
			}
			AwaitIdle(t, in.Client)
			if asked := source.Asked(); !slices.Equal(asked, keys[:40]) {
				t.Errorf("the source was asked for %q, want each key once", asked)
			}
		})
	})
}

// By default, go-redis resends a whole pipeline after a timeout. Here its timeout is shorter than the
// cache's, and no command that writes may be sent twice.
func TestBatch_IsNotResentAfterATimeout(t *testing.T) {
	server, ctx, keys := redistest.Start(t), t.Context(), BatchNames(1, 10)
	rdb := server.Client(t, func(o *redis.Options) { o.ReadTimeout = 200 * time.Millisecond })
	hidden := struct{ redis.UniversalClient }{rdb} // the wrapper prevents the cache from cloning the client with other timeouts and retries
	client := Open(t, hidden, cache.Config{Namespace: server.Prefix(t), ReadBudget: Patience, WriteBudget: Patience, Logger: slog.New(slog.DiscardHandler)})
	rows := MustNew(t, client, "row", LoadText[string], cache.Policy{TTL: time.Minute, LeaseTTL: time.Minute})
	MustDo(t, rows.SetMany(ctx, map[string]string{"a": "1", "b": "2"})) // loads the scripts
	MustDo(t, rows.Invalidate(ctx, "a", "b"))

	before := Calls(t, server, "evalsha")
	server.Pause(t)
	err := rows.Invalidate(ctx, keys...)
	server.Resume(t)
	var failed *cache.KeyErrors[string]
	if !errors.Is(err, cache.ErrUnconfirmed) || !errors.As(err, &failed) || len(failed.ByKey) != len(keys) {
		t.Errorf("%v; want an unknown outcome for every key", err)
	}
	Eventually(t, "the server runs the buffered commands", func() bool { return Calls(t, server, "evalsha") >= before+len(keys) })
	// Any resent command has reached the server by now, and runs before this one.
	MustDo(t, rows.Invalidate(ctx, keys...))
	if n := Calls(t, server, "evalsha") - before; n != 2*len(keys) {
		t.Errorf("%d scripts ran for two Invalidates of %d keys", n, len(keys))
	}
	if n := rows.Stats().UnconfirmedKeys; n != 0 {
		t.Errorf("%d keys are unconfirmed after the second", n)
	}
}

// connCutter closes the connections of one client after they have received a number of bytes.
type connCutter struct {
	mu    sync.Mutex
	armed bool // guarded by mu
	left  int  // guarded by mu
}

func (s *connCutter) arm(after int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.armed, s.left = true, after
}

func (s *connCutter) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	return &cutConn{conn, s}, err
}

type cutConn struct {
	net.Conn
	connCutter *connCutter
}

// Read closes the connection once the byte budget is used up. Later connections are unaffected.
func (c *cutConn) Read(b []byte) (int, error) {
	s := c.connCutter
	s.mu.Lock()
	armed, left := s.armed, s.left
	if armed && left == 0 {
		s.armed = false
		s.mu.Unlock()
		_ = c.Conn.Close()
		return 0, io.EOF
	}
	s.mu.Unlock()
	if !armed {
		return c.Conn.Read(b)
	}
	n, err := c.Conn.Read(b[:min(len(b), left)])
	s.mu.Lock()
	s.left = max(0, s.left-n) // another connection may have used the same budget meanwhile
	s.mu.Unlock()
	return n, err
}

// When a connection breaks in the middle of a batch, the replies that have already arrived are used.
func TestBatch_BrokenConnectionKeepsReceivedReplies_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	const size, part = 10 << 10, 500 // part is the number of keys per round trip
	namespace, ctx, keys := NewNamespace(t), t.Context(), BatchNames(1, 1000)
	text := func(key string) string { return strings.Repeat(key, size/len(key)) }
	values := map[string]string{}
	for _, key := range keys {
		values[key] = text(key)
	}
	var asked []string
	loader := func(_ context.Context, keys []string) (map[string]string, error) {
		rows := map[string]string{}
		for _, key := range keys {
			rows[key] = text(key)
		}
		asked = append(asked, keys...)
		return rows, nil
	}
	server, cut := redistest.Shared(t), &connCutter{}
	rdb := server.Client(t, func(o *redis.Options) { o.Dialer, o.DialerRetries, o.MaxRetries = cut.dial, 1, -1 })
	client := Open(t, rdb, Patient(cache.Config{Namespace: namespace}))
	rows := MustNew(t, client, "case", loader, cache.Policy{TTL: time.Hour, LocalTTL: cache.Off})
	MustDo(t, rows.SetMany(ctx, values))
	raw, err := server.Admin().Get(ctx, PhysicalKey(t, rows, keys[0])).Result()
	MustDo(t, err)
	reply := len(fmt.Sprintf("$%d\r\n\r\n", len(raw))) + len(raw)
	const slack = 16 // bytes that may precede the first reply

	random := rand.New(rand.NewPCG(6, 8))
	for round := range 30 {
		after := random.IntN(len(keys) * reply)
		asked = nil
		cut.arm(after)
		got, err := rows.GetMany(ctx, keys)
		cut.arm(1 << 40)
		AwaitSilent(t, client) // replies to retries would use the byte budget of the next round
		if err != nil || len(got) != len(keys) {
			t.Fatalf("round %d, cut after %d bytes: %d rows, %v", round, after, len(got), err)
		}
		for key, value := range got {
			if value != values[key] {
				t.Fatalf("round %d, cut after %d bytes: %s is %d bytes: %.100q", round, after, key, len(value), value)
			}
		}
		if lost := len(keys) - max(0, after-2*slack)/reply; len(asked) > lost {
			t.Errorf("round %d, cut after %d bytes: the loader was asked for %d keys; at most %d replies were not read", round, after, len(asked), lost)
		}
		if after > reply+slack && len(asked) > part {
			t.Errorf("round %d, cut after %d bytes: the loader was asked for %d keys, more than one round trip has", round, after, len(asked))
		}
	}
}
