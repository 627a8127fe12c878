package reading

import (
	"context"
	"testing"
	"testing/synctest"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
)

func TestSpans_DescribeAMissButNotAHit(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		f.getWith(f.Process.Traced(), f.plan(), "k")
		f.getWith(f.Process.Traced(), f.plan(), "k")
		Equal(t, "the spans", f.Process.Spans(), "cache.load{cache.name=c keys=1 why=miss} cache.get{cache.name=c keys=1 stale=false tier=loader why=miss}")
	})
}

func TestSpans_BatchFailsIfAnyKeyDoes(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, Loading(func(_ context.Context, key string) (string, error) {
			return "v", map[string]error{"failed": base.ErrCodec, "missing": base.ErrNotFound}[key]
		}))
		f.read(f.Process.Traced(), &Plan{Loader: f.Loader, Batch: true}, "failed", "missing", "found")
		Equal(t, "the spans", f.Process.Spans(), "cache.load{cache.name=c keys=3 why=miss} cache.get_many{cache.name=c error.type=codec keys=3}")
	})
}

// The op that must be repeated has no result when the span of its first round ends.
func TestSpans_BatchWithAKeyThatIsRepeated(t *testing.T) {
	Equal(t, "the failure", lastFailure([]*Op{{Result: &Answer{Err: ErrInjected}}, {}}), ErrInjected)
}

func TestSpans_CallerThatLeavesIsCanceled(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		ctx, cancel := context.WithCancel(f.Process.Traced())
		release := w.HoldLoad()
		defer release()
		f.startWith(ctx, f.plan(), "k")
		f.start("k")
		cancel()
		synctest.Wait()
		Equal(t, "the spans", f.Process.Spans(), "cache.get{cache.name=c error.type=canceled keys=1}")
	})
}

func TestSpans_CallerIsLinkedOnceToTheLoadThatItUses(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		batch := func(ctx context.Context) {
			Start(t, func() []*Op { return f.read(ctx, &Plan{Loader: f.Loader, Batch: true}, "a", "b") })
		}
		release := w.HoldLoad()
		batch(f.Process.Traced())
		joined := f.Process.Traced()
		canceled, cancel := context.WithCancel(f.Process.Traced())
		batch(joined)
		batch(canceled)
		cancel()
		synctest.Wait()
		release()

		trace.SpanFromContext(joined).End()
		trace.SpanFromContext(canceled).End()
		requests := f.Process.Recorded.Named("request")
		Equal(t, "the links", [2]int{len(requests[0].Links), len(requests[1].Links)}, [2]int{1, 0})
		Equal(t, "joined keys", f.Counters.Joined.Load(), 4)
	})
}
