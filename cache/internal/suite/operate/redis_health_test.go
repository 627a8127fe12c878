package operate

import (
	"log/slog"
	"testing"

	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// One line is logged when reads stop using Redis, and one when they resume.
func TestOutage_FailureAndRecoveryAreLogged(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := NewWorldOn(t, redistest.Start(t))
	var log redistest.Log
	a := w.Instance(t, ShortDegradedTTL, func(s *Setup) { s.Config.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
	w.Put("k", V1)
	expect := func(text string) func() bool {
		return func() bool {
			_ = a.Invalidate(t.Context(), "k") // it may be unconfirmed
			a.MustGet(t, "k", V1)
			AwaitIdle(t, a.Client) // otherwise the next Invalidate can cancel the fill
			return log.Count(text) == 1
		}
	}
	a.MustGet(t, "k", V1)
	w.Server.Kill(t)
	Eventually(t, "it is down", expect("reads do not use Redis"))
	if log.Count("connection refused") == 0 {
		t.Error("the log does not say why")
	}
	w.Server.StartAgain(t)
	Eventually(t, "it is used again", expect("reads use Redis again"))
	MustDo(t, w.Server.Admin().ConfigSet(t.Context(), "maxmemory", "1").Err())
	Eventually(t, "it is full", expect("out of memory"))
	MustDo(t, w.Server.Admin().ConfigSet(t.Context(), "maxmemory", "0").Err())
	Eventually(t, "it has room", expect("storing values again"))
	for _, text := range []string{"reads do not use Redis", "reads use Redis again", "out of memory", "storing values again"} {
		if n := log.Count(text); n != 1 {
			t.Errorf("%d lines say %q", n, text)
		}
	}
}
