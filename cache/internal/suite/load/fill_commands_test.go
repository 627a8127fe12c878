package load

import (
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// The fill script publishes a message if a waiter has marked the lease.
func TestFill_NotifiesWaiters(t *testing.T) {
	w := NewWorld(t)
	a, b := w.Instance(t, WithHeartbeat(SlowHeartbeat)), w.Instance(t, WithHeartbeat(SlowHeartbeat))
	for _, i := range []*Instance{a, b} {
		i.AwaitLive(t)
	}
	w.Put("warm-up", V1)
	a.MustGet(t, "warm-up", V1)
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
