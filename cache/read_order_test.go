package cache_test

import (
	"bytes"
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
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
func (w *world) instanceWithBusDown(t *testing.T, heartbeat time.Duration, change ...func(*setup)) *instance {
	dial := w.fake.Client().Options().Dialer
	i := w.instance(t, append(change, valved, withHeartbeat(heartbeat), func(s *setup) {
		s.redis.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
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
	inFakeWorld(t, func(t *testing.T, w *world) {
		a, b := w.instance(t), w.instanceWithBusDown(t, time.Second)
		w.put("k", v1)
		oldFill, newFill := b.valve.after(t, aFill(v1)), b.valve.before(t, aFill(v2))
		load, first := w.startHeld(t, b, "k")
		time.Sleep(1100 * time.Millisecond)
		load.open()
		receive(t, "the first answer", first).must(t, v1)
		oldFill.await(t, "the first fill")

		w.change(t, a, "k", v2)
		second := b.startGet(t.Context(), "k")
		synctest.Wait()
		oldFill.open()
		receive(t, "the second answer", second).must(t, v2)
		newFill.await(t, "the second fill")
		b.mustGet(t, "k", v2)
	})
}

// The first fill starts late, so its reply can arrive after a second flight has replaced the first one.
func TestReadOrder_LateFillDoesNotRestoreAnOlderValue(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		a, b := w.instance(t), w.instanceWithBusDown(t, time.Second, func(s *setup) {
			s.hooks.TTLFor = func(_, value string) time.Duration {
				if value == v1 {
					time.Sleep(1100 * time.Millisecond)
				}
				return time.Hour
			}
		})
		w.put("k", v1)
		oldFill := b.valve.after(t, aFill(v1))
		b.mustGet(t, "k", v1)
		oldFill.await(t, "the first fill")

		w.change(t, a, "k", v2)
		b.mustGet(t, "k", v2)
		synctest.Wait()
		oldFill.open()
		b.client.Idle(t)
		b.mustGet(t, "k", v2)
	})
}

func TestReadOrder_LoadHidesTheLocalCopy(t *testing.T) {
	for name, c := range map[string]struct {
		option func(*setup)
		want   string
		tier   cache.Tier
	}{
		"plain":  {func(*setup) {}, newRow, cache.TierLoader},
		"tagged": {tagged, newRow, cache.TierLoader},
		"unless its version is higher": {func(s *setup) {
			s.hooks.Version = func(v string) uint64 { return map[string]uint64{oldRow: 9, newRow: 1}[v] }
		}, oldRow, cache.TierLocal},
	} {
		t.Run(name, func(t *testing.T) {
			inFakeWorld(t, func(t *testing.T, w *world) {
				a, b := w.instance(t), w.instance(t, valved, c.option)
				w.put("k", oldRow)
				b.awaitLocal(t, "k", oldRow)
				w.change(t, a, "k", newRow)
				fill := b.valve.before(t, aFill(newRow))
				must(b.GetMany(cache.Consistent(t.Context()), []string{"absent", "k"}))
				fill.await(t, "the fill")
				b.mustGetFrom(t, "k", c.want, c.tier)
			})
		})
	}
}

// Both objects belong to the same placeholder, so their digests are equal.
func TestReadOrder_LoadHidesALiveObject(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		a, b, ctx := w.instance(t), w.instance(t, valved), t.Context()
		pages := must(cache.New(b.client, "pages", cache.Single(b.Get), cache.Policy{TTL: time.Hour, LocalOnly: true, TrackDependencies: true}))
		w.put("k", v1)
		must(pages.Get(ctx, "k"))
		b.client.Idle(t)
		w.change(t, a, "k", v2)
		b.valve.before(t, aFill(v2)) // the page is stored after its row
		for _, ctx := range []context.Context{cache.Consistent(ctx), ctx} {
			if page, err := pages.Get(ctx, "k"); page != v2 || err != nil {
				t.Errorf("Get = %q, %v; want %s", page, err, v2)
			}
		}
	})
}

// The copy stays hidden after a refused fill, and the next value must still be compared with it.
func TestReadOrder_HiddenCopyOutdatesItsDependents(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		a, b := w.instance(t), w.instance(t, valved)
		pages := track(t, b, "pages", b.Get)
		w.put("k", v1)
		pages.expect(t, "k", v1, cache.TierLoader)
		pages.expect(t, "k", v1, cache.TierLocal)
		w.change(t, a, "k", v2)
		fill := b.valve.before(t, aFill(v2))
		must(b.Get(cache.Consistent(t.Context()), "k"))
		fill.await(t, "the fill")
		w.change(t, a, "k", v3)
		fill.open()
		b.client.Idle(t)
		b.mustGet(t, "k", v3)
		b.client.Idle(t)
		pages.expect(t, "k", v3, cache.TierLoader)
	})
}
