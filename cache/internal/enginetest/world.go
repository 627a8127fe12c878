// Package enginetest is the harness for the unit tests of the engine's parts. It assembles them without package cache,
// on an in-memory Redis and in fake time:
//
//	Run(t, func(t *testing.T, w *World) {
//		c := w.Cache(Tagged)
//		row := c.Copy("k", "one|red")
//		c.Process.InvalidateTag("red")
//		Equal(t, "the tags are valid", row.Tags.Valid(), false)
//	})
//
// A [World] is a Redis and a source, a [Process] stands for a cache.Client, and a [Cache] has the parts up to package
// loading. Keys and values are strings, and a value such as "one@2|red,round" has a version and two tags. A process
// assumes that its bus is live but gets no messages, so a test decides what each process knows.
//
// The tests of the whole cache are in package suite.
package enginetest

import (
	"context"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// World is what the processes of a test share.
type World struct {
	Redis *miniredis.Miniredis

	t         *testing.T
	processes []*Process
	sent      redistest.Counter

	mu    sync.Mutex // guards the remaining fields, which are the source
	rows  map[string]string
	err   error
	gate  chan struct{} // nil unless loads are held
	loads int
}

// Run runs a test in fake time.
func Run(t *testing.T, test func(t *testing.T, w *World)) {
	synctest.Test(t, func(t *testing.T) {
		w := &World{Redis: miniredis.NewMiniRedis(), t: t, rows: map[string]string{}}
		w.Redis.ClockTTL(true)
		t.Cleanup(w.Redis.Close)
		t.Cleanup(synctest.Wait) // a dial of go-redis can outlast its client, and must not overlap Close
		test(t, w)
	})
}

// Case is Run for a subtest.
func Case(t *testing.T, name string, test func(t *testing.T, w *World)) {
	t.Run(name, func(t *testing.T) { Run(t, test) })
}

// Cache returns a cache in a new process.
func (w *World) Cache(options ...Option) *Cache { return w.Process().Cache("c", options...) }

// LocalCache returns a cache in a new process without Redis.
func (w *World) LocalCache(options ...Option) *Cache {
	return w.Process(WithoutRedis).Cache("c", options...)
}

// Down makes all Redis commands fail until Up is called.
func (w *World) Down() { w.Redis.SetError("ERR down") }

// Up reverses Down.
func (w *World) Up() { w.Redis.SetError("") }

// Sleep advances the time, and waits for the work that this starts.
func (w *World) Sleep(d time.Duration) {
	time.Sleep(d)
	for _, p := range w.processes {
		p.Clock.Coarse.Store(p.Clock.Now())
	}
	synctest.Wait()
}

// Commands returns the number of commands that all processes have sent, once they are idle. It omits TIME, with which
// the transport tests its connections in the background.
func (w *World) Commands() (n int) {
	synctest.Wait()
	for name, count := range w.sent.Snapshot().Commands {
		if name != "time" {
			n += count
		}
	}
	return n
}

// dial is not a method, so that World does not lead to a go-redis client; see "Compile time" in docs/design.md.
func dial(w *World) *redis.Client {
	dialer := func(context.Context, string, string) (net.Conn, error) { return w.Redis.Dial() }
	rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1", Dialer: dialer, MaxRetries: -1})
	rdb.AddHook(&w.sent)
	w.t.Cleanup(func() { _ = rdb.Close() })
	return rdb
}

// Write changes a row of the source. An empty text deletes it.
func (w *World) Write(key, text string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.rows[key] = text
}

// FailLoads makes later loads return an error, unless it is nil.
func (w *World) FailLoads(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.err = err
}

// HoldLoad makes the next load wait after it has read its row, until release is called.
func (w *World) HoldLoad() (release func()) {
	gate := make(chan struct{})
	w.mu.Lock()
	defer w.mu.Unlock()
	w.gate = gate
	return func() {
		close(gate)
		synctest.Wait()
	}
}

// Loads returns the number of rows that were requested from the source.
func (w *World) Loads() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.loads
}

// Load reads a row of the source. It is the default loader.
func (w *World) Load(ctx context.Context, key string) (string, error) {
	w.mu.Lock()
	text, err, gate := w.rows[key], w.err, w.gate
	w.gate = nil
	w.loads++
	w.mu.Unlock()

	if gate != nil {
		select {
		case <-gate:
		case <-ctx.Done():
			return "", ctx.Err()
		}
	}
	if err == nil && text == "" {
		err = base.ErrNotFound
	}
	return text, err
}
