package read

import (
	"bytes"
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// A caller gets a loaded value before it is stored. Until then, an instance that has missed the invalidation must not go
// back to its older local copy.

// noSubscribeConn is a connection on which SUBSCRIBE fails.
type noSubscribeConn struct{ net.Conn }

func (c noSubscribeConn) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte("\r\nsubscribe\r\n")) {
		return 0, net.ErrClosed
	}
	return c.Conn.Write(p)
}

// instanceWithBusDown returns a valved instance in fake time that cannot subscribe.
func instanceWithBusDown(t *testing.T, w *World, heartbeat time.Duration, change ...func(*Setup)) *Instance {
	dial := w.Fake.Client().Options().Dialer
	i := w.Instance(t, append(change, Valved, WithHeartbeat(heartbeat), func(s *Setup) {
		s.Redis.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := dial(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			return noSubscribeConn{conn}, nil
		}
	})...)
	time.Sleep(10 * heartbeat) // reads no longer wait for the first subscription
	return i
}

// The second read arrives while a slow load is being stored, finds that load too old, and loads the changed row.
func TestReadOrder_SlowLoadDoesNotReturnAfterANewerOne(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		a, b := w.Instance(t), instanceWithBusDown(t, w, time.Second)
		w.Put("k", V1)
		oldFill, newFill := b.Valve.After(t, AFill(V1)), b.Valve.Before(t, AFill(V2))
		load, first := w.StartHeld(t, b, "k")
		time.Sleep(1100 * time.Millisecond)
		load.Open()
		Receive(t, "the first answer", first).Must(t, V1)
		oldFill.Await(t, "the first fill")

		w.Change(t, a, "k", V2)
		second := b.StartGet(t.Context(), "k")
		synctest.Wait()
		oldFill.Open()
		Receive(t, "the second answer", second).Must(t, V2)
		newFill.Await(t, "the second fill")
		b.MustGet(t, "k", V2)
	})
}

// The first fill starts late, so its reply can arrive after a second flight has replaced the first one.
func TestReadOrder_LateFillDoesNotRestoreAnOlderValue(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		a, b := w.Instance(t), instanceWithBusDown(t, w, time.Second, func(s *Setup) {
			s.Hooks.TTLFor = func(_, value string) time.Duration {
				if value == V1 {
					time.Sleep(1100 * time.Millisecond)
				}
				return time.Hour
			}
		})
		w.Put("k", V1)
		oldFill := b.Valve.After(t, AFill(V1))
		b.MustGet(t, "k", V1)
		oldFill.Await(t, "the first fill")

		w.Change(t, a, "k", V2)
		b.MustGet(t, "k", V2)
		synctest.Wait()
		oldFill.Open()
		AwaitIdle(t, b.Client)
		b.MustGet(t, "k", V2)
	})
}

func TestReadOrder_LoadHidesTheLocalCopy(t *testing.T) {
	for name, c := range map[string]struct {
		option func(*Setup)
		want   string
		tier   cache.Tier
	}{
		"plain":  {func(*Setup) {}, NewRow, cache.TierLoader},
		"tagged": {Tagged, NewRow, cache.TierLoader},
		"unless its version is higher": {func(s *Setup) {
			s.Hooks.Version = func(v string) uint64 { return map[string]uint64{OldRow: 9, NewRow: 1}[v] }
		}, OldRow, cache.TierLocal},
	} {
		t.Run(name, func(t *testing.T) {
			InFakeWorld(t, func(t *testing.T, w *World) {
				a, b := w.Instance(t), w.Instance(t, Valved, c.option)
				w.Put("k", OldRow)
				b.AwaitLocal(t, "k", OldRow)
				w.Change(t, a, "k", NewRow)
				fill := b.Valve.Before(t, AFill(NewRow))
				Must(b.GetMany(cache.Consistent(t.Context()), []string{"absent", "k"}))
				fill.Await(t, "the fill")
				b.MustGetFrom(t, "k", c.want, c.tier)
			})
		})
	}
}

// Both objects belong to the same placeholder, so their digests are equal.
func TestReadOrder_LoadHidesALiveObject(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		a, b, ctx := w.Instance(t), w.Instance(t, Valved), t.Context()
		pages := Must(cache.New(b.Client, "pages", cache.Single(b.Get), cache.Policy{TTL: time.Hour, LocalOnly: true, TrackDependencies: true}))
		w.Put("k", V1)
		Must(pages.Get(ctx, "k"))
		AwaitIdle(t, b.Client)
		w.Change(t, a, "k", V2)
		b.Valve.Before(t, AFill(V2)) // the page is stored after its row
		for _, ctx := range []context.Context{cache.Consistent(ctx), ctx} {
			if page, err := pages.Get(ctx, "k"); page != V2 || err != nil {
				t.Errorf("Get = %q, %v; want %s", page, err, V2)
			}
		}
	})
}

// The copy stays hidden after a refused fill, and the next value must still be compared with it.
func TestReadOrder_HiddenCopyOutdatesItsDependents(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		a, b := w.Instance(t), w.Instance(t, Valved)
		pages := Track(t, b, "pages", b.Get)
		w.Put("k", V1)
		pages.Expect(t, "k", V1, cache.TierLoader)
		pages.Expect(t, "k", V1, cache.TierLocal)
		w.Change(t, a, "k", V2)
		fill := b.Valve.Before(t, AFill(V2))
		Must(b.Get(cache.Consistent(t.Context()), "k"))
		fill.Await(t, "the fill")
		w.Change(t, a, "k", V3)
		fill.Open()
		AwaitIdle(t, b.Client)
		b.MustGet(t, "k", V3)
		AwaitIdle(t, b.Client)
		pages.Expect(t, "k", V3, cache.TierLoader)
	})
}
