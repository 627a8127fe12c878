package faults

import (
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Just after a failover, the only sample of the server's clock may have waited for a connection. A retry must not take the
// end of that estimate for the time of its call.
func TestRetry_SparesALaterValueAfterASlowSampleOfTheClock(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	for name, fail := range map[string]func(*testing.T, *Instance) error{
		"Invalidate": func(t *testing.T, i *Instance) error { return i.Invalidate(t.Context(), "k") },
		"Set":        func(t *testing.T, i *Instance) error { return i.Set(t.Context(), "k", V1) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := NewWorld(t)
			a, proxy, disconnect := w.CutOff(t, WithoutLoader)
			b := w.Instance(t, WithoutLoader, LocalTTL(cache.Off))
			MustDo(t, a.Invalidate(t.Context(), "other")) // loads the script
			proxy.Delay(redistest.ToServer, 3*time.Second)
			ForgetServerClock(a.Client)
			MustDo(t, a.Invalidate(t.Context(), "other"))
			proxy.Delay(redistest.ToServer, 0)

			disconnect()
			MustBe(t, fail(t, a), cache.ErrUnconfirmed)
			time.Sleep(time.Second) // a retry knows the time of its call only to within a round trip
			MustDo(t, b.Set(t.Context(), "k", V2))
			proxy.Refuse(false)
			Eventually(t, "the retry", func() bool { return a.Stats().UnconfirmedKeys == 0 })
			b.MustGet(t, "k", V2)
		})
	}
}
