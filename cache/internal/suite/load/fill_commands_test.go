package load

import (
	"fmt"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// The long tier repeats these tests on servers that have IFEQ.
func TestFill_UsesCompareAndSetWhereItExists(t *testing.T) {
	for _, ignored := range []bool{false, true} {
		t.Run(fmt.Sprint("ignored by a proxy: ", ignored), func(t *testing.T) {
			w, hook := NewWorld(t), &Swaps{Ignore: ignored}
			supported := !ignored && w.Server.Admin().Do(t.Context(), "set", w.Namespace, "", "ifeq", "x").Err() == redis.Nil
			a, b := w.Instance(t, func(s *Setup) { s.Hook = hook }), w.Instance(t)
			loads := 0
			Eventually(t, "the server is probed, and ten keys are stored", func() bool { // both need the server's exact time
				key := fmt.Sprint("k", loads)
				w.Put(key, V1)
				a.MustGet(t, key, V1)
				AwaitIdle(t, a.Client)
				b.MustGet(t, key, V1)
				loads++
				probes, fills := hook.Counts()
				return probes > 0 && loads >= 10 && (fills > 0 || !supported)
			})
			if probes, fills := hook.Counts(); probes != 1 || fills > 0 != supported {
				t.Errorf("%d probes and %d fills with IFEQ; supported: %v", probes, fills, supported)
			}
			if s := a.Stats(); s.Fills != uint64(loads) || len(a.Client.Stats().RedisErrors) > 0 {
				t.Errorf("%d fills for %d loads, with errors %v", s.Fills, loads, a.Client.Stats().RedisErrors)
			}

			w.Put("revoked", V1)
			gate, read := w.StartHeld(t, a, "revoked")
			w.Put("revoked", V2)
			MustDo(t, b.Invalidate(t.Context(), "revoked"))
			gate.Open()
			Receive(t, "the read", read).Must(t, V1)
			AwaitIdle(t, a.Client)
			w.Lacks(t, a, "revoked", V1)
		})
	}
}

// A waiter changes the lease, so a compare-and-set fails. The script then stores the value and notifies the waiter.
func TestFill_NotifiesWaiters(t *testing.T) {
	w := NewWorld(t)
	a, b := w.Instance(t, WithHeartbeat(SlowHeartbeat)), w.Instance(t, WithHeartbeat(SlowHeartbeat))
	for _, i := range []*Instance{a, b} {
		i.AwaitLive(t)
	}
	w.Put("probe", V1)
	a.MustGet(t, "probe", V1)
	AwaitIdle(t, a.Client)
	messages := w.Server.Client(t).PSubscribe(t.Context(), t.Name()+"*")
	defer messages.Close()
	_, err := messages.Receive(t.Context())
	MustDo(t, err)
	w.Put("awaited", V1)
	gate, first := w.StartHeld(t, a, "awaited")
	second := b.StartGet(t.Context(), "awaited")
	Eventually(t, "the lease is marked as awaited", func() bool {
		lease, err := ParseFrame(w.Raw(t, a, "awaited"))
		return lease.Flags != 0 && err == nil
	})
	gate.Open()
	Receive(t, "the first read", first).Must(t, V1)
	Receive(t, "the second read", second).Must(t, V1)
	AwaitIdle(t, a.Client)
	w.Holds(t, a, "awaited", V1)
	for m := (*redis.Message)(nil); m == nil || !strings.HasSuffix(m.Payload, "awaited"); {
		m = Receive(t, "the notification", messages.Channel())
	}
	if s := a.Stats(); s.FillsRefused+s.FillErrors != 0 {
		t.Errorf("%+v", s)
	}
}
