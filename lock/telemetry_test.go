package lock_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/dev/telemetrytest"
	"github.com/go-nearside/nearside/internal/telemetry"
	"github.com/go-nearside/nearside/lock"
)

// TestTelemetry_RecordsSpansAndCounts checks that a lock records a span for the wait, a span around the work,
// and its counts. A busy lock is not an error.
func TestTelemetry_RecordsSpansAndCounts(t *testing.T) {
	r := telemetrytest.New(t)
	server := redistest.Shared(t)
	l := newLocker(t, server.Client(t), lock.Options{Telemetry: r.Providers, TTL: time.Second, RenewEvery: lock.Off})
	ctx, request := r.Tracer.Tracer("test").Start(context.Background(), "request")
	lease, err := l.Acquire(ctx, "SECRET")
	if err != nil {
		t.Fatal(err)
	}
	_, work := r.Tracer.Tracer("test").Start(lease.Context(), "work")
	work.End()
	_, err = l.TryAcquire(ctx, "SECRET")
	is(t, err, lock.ErrBusy)
	mustRelease(t, lease)
	lost, err := l.Acquire(ctx, "another")
	if err != nil {
		t.Fatal(err)
	}
	<-lost.Context().Done() // it is not renewed
	if err := lost.Release(ctx); !errors.As(err, new(*lock.LostError)) {
		t.Error(err)
	}
	request.End()
	redistest.Eventually(t, "the loss is recorded", func() bool { return len(r.Named("lock.hold")) == 2 })
	acquired, held, worked := r.Named("lock.acquire"), r.Named("lock.hold"), r.Named("work")
	if len(acquired) != 3 || len(held) != 2 || len(worked) != 1 {
		t.Fatalf("%d spans of acquires, %d of holds", len(acquired), len(held))
	}
	if worked[0].Parent.SpanID() != held[0].SpanContext.SpanID() || held[0].Parent.SpanID() != request.SpanContext().SpanID() {
		t.Error("the work is not inside the hold, or the hold not inside the request")
	}
	for _, s := range acquired {
		if s.Status.Code == codes.Error {
			t.Errorf("%s: %v", s.Name, s.Status)
		}
	}
	if held[0].Status.Code == codes.Error || held[1].Status.Code != codes.Error {
		t.Errorf("a released lock reports %v, and a lost one %v", held[0].Status, held[1].Status)
	}
	if want := attribute.Int64(telemetry.Fence, int64(lease.Fence())); len(held[0].Attributes) == 0 || held[0].Attributes[0] != want {
		t.Errorf("%v, want %v", held[0].Attributes, want)
	}
	points := r.Points(t)
	for series, want := range map[string]float64{
		"nearside.lock.tries{nearside.outcome=acquired}": 2, "nearside.lock.tries{nearside.outcome=busy}": 1, "nearside.lock.held{}": 0,
		"nearside.lock.lost{nearside.cause=expired}": 1, "nearside.lock.wait.duration{}": 2, "nearside.lock.hold.duration{}": 2,
	} {
		if got, there := points[series]; got != want || !there {
			t.Errorf("%s is %v, want %v", series, got, want)
		}
	}
	for series := range points {
		if strings.Contains(series, "SECRET") {
			t.Error(series)
		}
	}
	if err := l.Close(); err != nil {
		t.Error(err)
	}
	for series := range r.Points(t) {
		if !strings.Contains(series, ".duration") {
			t.Errorf("%s is there after Close", series)
		}
	}
}
