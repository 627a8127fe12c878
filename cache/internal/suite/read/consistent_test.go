package read

import (
	"io"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/cache/session"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestConsistent_SharesLoadsAndCostsOneRoundTrip(t *testing.T) {
	for _, option := range []func(*Setup){Tagged, func(*Setup) {}} {
		w, ctx := NewWorld(t), cache.Consistent(t.Context())
		i := w.Instance(t, option, Wrapped, WithHeartbeat(SlowHeartbeat)) // a wrapped client never repeats a slow read
		i.AwaitLive(t)
		w.Put("k", OldRow)
		load, _ := w.StartHeld(t, i, "k")
		second := i.StartGet(ctx, "k")
		Eventually(t, "the load is shared", func() bool { return i.Stats().Joined == 1 })
		load.Open()
		(<-second).Must(t, OldRow)
		AwaitIdle(t, i.Client)
		trips := i.Client.Stats().RoundTrips
		(<-i.StartGet(ctx, "k")).Must(t, OldRow)
		if n := i.Client.Stats().RoundTrips - trips; n != 1 {
			t.Errorf("%d round trips", n)
		}
		w.MustHaveLoaded(t, 1)
	}
}

func TestConsistent_WithoutRedisServesNothingLocal(t *testing.T) {
	for fallback, want := range map[cache.Fallback]error{cache.FallbackLoader: io.EOF, cache.FallbackStale: io.EOF, cache.FallbackError: cache.ErrUnavailable} {
		w := NewWorldOn(t, redistest.Start(t))
		reader, _ := w.Unnotified(t, func(s *Setup) { s.Policy.Fallback, s.Policy.StaleTTL = fallback, time.Hour })
		reader.AwaitLocal(t, "k", OldRow)
		MustDo(t, w.Server.Admin().Do(t.Context(), "acl", "setuser", "default", "-get", "-mget").Err())
		w.Fail(io.EOF)
		_, err := reader.Get(cache.Consistent(t.Context()), "k")
		MustBe(t, err, want)
		reader.MustGetFrom(t, "k", OldRow, cache.TierLocal)
	}
}

func TestSession_ForgedTokenCausesNoLoadsInAnOutage(t *testing.T) {
	w := NewWorldOn(t, redistest.Start(t))
	i := w.Instance(t, func(s *Setup) { s.Config.ReadBudget, s.Config.DegradedTTL = 20*time.Millisecond, time.Hour })
	w.Put("k", V1)
	w.Server.Kill(t)
	Eventually(t, "the breaker opens", func() bool {
		i.Get(cache.Consistent(t.Context()), "k")
		return i.Client.Stats().OpenBreakers > 0
	})
	i.AwaitLocal(t, "k", V1)
	loads := w.Loads()
	(<-i.StartGet(session.Resume(t.Context(), "99999999999999"), "k")).Must(t, V1)
	w.MustHaveLoaded(t, loads)
}
