package cache_test

import (
	"log/slog"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// One line is logged when reads stop using Redis, and one when they resume.
func TestOutage_FailureAndRecoveryAreLogged(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := newWorldOn(t, redistest.Start(t))
	var log redistest.Log
	a := w.instance(t, shortDegradedTTL, func(s *setup) { s.config.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
	w.put("k", v1)
	expect := func(text string) func() bool {
		return func() bool {
			_ = a.Invalidate(t.Context(), "k") // it may be unconfirmed
			a.mustGet(t, "k", v1)
			a.client.Idle(t) // otherwise the next Invalidate can cancel the fill
			return log.Count(text) == 1
		}
	}
	a.mustGet(t, "k", v1)
	w.server.Kill(t)
	eventually(t, "it is down", expect("reads do not use Redis"))
	if log.Count("connection refused") == 0 {
		t.Error("the log does not say why")
	}
	w.server.StartAgain(t)
	eventually(t, "it is used again", expect("reads use Redis again"))
	mustDo(t, w.server.Admin().ConfigSet(t.Context(), "maxmemory", "1").Err())
	eventually(t, "it is full", expect("out of memory"))
	mustDo(t, w.server.Admin().ConfigSet(t.Context(), "maxmemory", "0").Err())
	eventually(t, "it has room", expect("storing values again"))
	for _, text := range []string{"reads do not use Redis", "reads use Redis again", "out of memory", "storing values again"} {
		if n := log.Count(text); n != 1 {
			t.Errorf("%d lines say %q", n, text)
		}
	}
}
