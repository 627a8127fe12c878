package ratelimit_test

import (
	"context"
	"testing"

	"go.opentelemetry.io/otel/codes"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/dev/telemetrytest"
	"github.com/go-nearside/nearside/ratelimit"
)

// TestTelemetry_RecordsSpansAndDecisions checks that a call to Redis records a span, and that each decision is
// counted by its source. A rejection is not an error.
func TestTelemetry_RecordsSpansAndDecisions(t *testing.T) {
	r := telemetrytest.New(t)
	server := redistest.Start(t)
	options := ample
	options.Telemetry = r.Providers
	options.OnFailure = ratelimit.FailOpen
	l := newLimiter(t, server.Client(t), options)
	ctx, request := r.Tracer.Tracer("test").Start(context.Background(), "request")
	ask := func(calls int) {
		for range calls {
			if _, err := l.Allow(ctx, "SECRET", ratelimit.PerHour(1)); err != nil {
				t.Fatal(err)
			}
		}
	}
	ask(5)                                                                              // one is allowed, Redis denies one, and the rest hit the refusal cache
	if p, err := l.Peek(ctx, "SECRET", ratelimit.PerHour(1)); p.Allowed || err != nil { // Peek is not counted
		t.Errorf("%+v, %v", p, err)
	}
	spans := r.Named("limit.allow")
	if len(spans) != 2 {
		t.Errorf("%d spans, want 2", len(spans))
	}
	for _, s := range spans {
		if s.Status.Code == codes.Error || s.Parent.SpanID() != request.SpanContext().SpanID() {
			t.Errorf("%v in %v", s.Status, s.Parent)
		}
	}
	server.Kill(t)
	if _, err := l.Allow(ctx, "another", ratelimit.PerHour(1)); err != nil {
		t.Fatal(err)
	}
	if spans := r.Named("limit.allow"); len(spans) != 3 || spans[2].Status.Code != codes.Error {
		t.Errorf("%d spans, the last with %v", len(spans), spans[len(spans)-1].Status)
	}
	points := r.Points(t)
	const decisions = "nearside.limit.decisions{nearside.limiter.name=test,nearside.outcome="
	for series, want := range map[string]float64{
		decisions + "allowed,nearside.source=redis}": 1, decisions + "refused,nearside.source=redis}": 1,
		decisions + "refused,nearside.source=memory}": 3, decisions + "allowed,nearside.source=open}": 1,
	} {
		if points[series] != want {
			t.Errorf("%s is %v, want %v: %v", series, points[series], want, points)
		}
	}
	if err := l.Close(); err != nil {
		t.Error(err)
	}
	if left := r.Names(t); len(left) > 0 {
		t.Errorf("after Close there are %v", left)
	}
}

func TestAllowAll_CountsEveryRejection(t *testing.T) {
	r, options := telemetrytest.New(t), ample
	options.Telemetry = r.Providers
	l := newLimiter(t, redistest.Shared(t).Client(t), options)
	const refused = "nearside.limit.decisions{nearside.limiter.name=test,nearside.outcome=refused,nearside.source="
	if n, exported := r.Points(t)[refused+"redis}"]; n != 0 || !exported {
		t.Error("the counter is not exported from zero")
	}
	for range 1000 {
		if _, err := l.AllowAll(t.Context(),
			ratelimit.Request{ID: "user", Limits: []ratelimit.Limit{ratelimit.PerHour(5)}},
			ratelimit.Request{ID: "address", Limits: []ratelimit.Limit{ratelimit.PerHour(50)}}); err != nil {
			t.Fatal(err)
		}
	}
	if s, points := l.Stats(), r.Points(t); s.Allowed != 5 || s.Refused != 995 || points[refused+"redis}"]+points[refused+"memory}"] != 995 {
		t.Errorf("%+v, %v", s, points)
	}
}
