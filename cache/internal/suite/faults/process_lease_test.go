package faults

import (
	"testing"

	"github.com/redis/go-redis/v9"

	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// A process that is paused between its load and its fill could write an old value after another process has
// deleted the key. Redis rejects that fill after a pause of any length, because the delete removed the lease.
func TestLease_PausedProcessCannotFillAfterInvalidate(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	// The events that occur while the process is stopped.
	meanwhile := map[string]func(t *testing.T, w *World, p2 *Instance){
		"invalidated": func(t *testing.T, w *World, p2 *Instance) {
			MustDo(t, p2.Invalidate(t.Context(), "k"))
		},
		"invalidated and filled": func(t *testing.T, w *World, p2 *Instance) {
			MustDo(t, p2.Invalidate(t.Context(), "k"))
			p2.MustGet(t, "k", V2)
			AwaitIdle(t, p2.Client)
			w.Holds(t, p2, "k", V2)
		},
		"longer than its lease, then invalidated": func(t *testing.T, w *World, p2 *Instance) {
			awaitNoLease(t, w, p2, "k")
			MustDo(t, p2.Invalidate(t.Context(), "k"))
		},
		"longer than its lease, filled by another that was invalidated": func(t *testing.T, w *World, p2 *Instance) {
			awaitNoLease(t, w, p2, "k")
			p2.MustGet(t, "k", V2)
			AwaitIdle(t, p2.Client)
			MustDo(t, p2.Invalidate(t.Context(), "k"))
		},
	}
	for name, happens := range meanwhile {
		t.Run(name, func(t *testing.T) {
			w := NewWorld(t)
			p2, p3 := w.Instance(t), w.Instance(t)
			row := func(value string) {
				w.Put("k", value)
				MustDo(t, w.Server.Admin().Set(t.Context(), w.Namespace+"row:k", value, 0).Err())
			}
			row(V1)
			p1 := startMember(t, w)
			p1.send(t, "held get k")
			p1.expect(t, "loaded")
			p1.stop(t)
			row(V2)
			happens(t, w, p2)
			p1.send(t, "open")
			p1.resume(t)
			p1.expect(t, "got "+V1)
			p1.send(t, "settle") // p1 has received no message, so it may serve v1 until Redis rejects its fill
			p1.expect(t, "settled")
			p1.send(t, "get k")
			if line := Receive(t, "an answer of the paused process", p1.lines); line == "loaded" {
				p1.expect(t, "got "+V2)
			} else if line != "got "+V2 {
				t.Errorf("the paused process %s after resuming, want %s", line, V2)
			}
			p1.send(t, "close")
			p1.expect(t, "closed")
			w.Lacks(t, p2, "k", V1)
			p2.MustGet(t, "k", V2)
			p3.MustGet(t, "k", V2)
		})
	}
}

// awaitNoLease waits until the lease of a stopped process has expired.
func awaitNoLease(t testing.TB, w *World, i *Instance, key string) {
	t.Helper()
	Eventually(t, "the lease ends", func() bool {
		return w.Server.Admin().Get(t.Context(), i.PhysicalKey(t, key)).Err() == redis.Nil
	})
}
