package writing

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
)

// A Set that has stored its value with an outdated epoch writes it again. If that failed, it reported that nothing had
// changed, although other processes could read the value.
func TestOverwrite_FailedRewriteHasAnUnknownOutcome(t *testing.T) {
	for name, interrupt := range map[string]func(*fixture, context.CancelFunc){
		"an outage":      func(f *fixture, _ context.CancelFunc) { f.w.Down() },
		"a cancellation": func(_ *fixture, cancel context.CancelFunc) { cancel() },
		"Close":          func(f *fixture, _ context.CancelFunc) { f.SetStopped() },
	} {
		Case(t, name, func(t *testing.T, w *World) {
			f := newFixture(t, w, Authoritative)
			f.Copy("k", "old")
			w.Redis.FlushAll()
			w.Sleep(time.Second)
			other := w.Cache(Authoritative)
			other.Put("k", "old") // it creates a higher epoch

			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			f.Spy().After("Swap", func() { interrupt(f, cancel) })
			err := f.changeRow(ctx, overwrite, NewRow("k", "new")).Err
			w.Up()

			Equal(t, "the stored value", other.Stored("k"), "new")
			Is(t, err, base.ErrUnknown)
			Equal(t, "the error claims that nothing has changed", errors.Is(err, base.ErrUnavailable), false)
			Equal(t, "the old local copy is left", f.LocalRow("k") != nil, false)
		})
	}
}
