package operate

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/dev/telemetrytest"
)

func attributesOf(s tracetest.SpanStub) string {
	var texts []string
	for _, a := range s.Attributes {
		texts = append(texts, fmt.Sprintf("%s=%s", a.Key, a.Value.String()))
	}
	return strings.Join(texts, " ")
}

// A miss is a normal outcome, and must not appear as a Redis error in metrics or traces.
func TestTelemetry_MissIsNotAnError(t *testing.T) {
	r := telemetrytest.New(t)
	w := NewWorldOn(t, redistest.Start(t))
	i := w.Instance(t, WithTelemetry(r))
	ctx, span := Request(r, "request")
	w.Put("k0", V1)
	for n := range 100 {
		if _, err := i.Get(ctx, fmt.Sprint("k", n)); err != nil && !errors.Is(err, cache.ErrNotFound) {
			t.Fatal(err)
		}
	}
	AwaitIdle(t, i.Client)
	i.MustGetFrom(t, "k0", V1, cache.TierLocal)
	span.End()
	points := r.Points(t)
	for series, value := range points {
		if strings.Contains(series, "error") && value != 0 {
			t.Errorf("%s is %v", series, value)
		}
	}
	for series, want := range map[string]float64{
		"nearside.cache.requests{nearside.cache.name=users,nearside.outcome=miss}":  100,
		"nearside.cache.requests{nearside.cache.name=users,nearside.outcome=local}": 1,
		"nearside.cache.load.duration{nearside.cache.name=users}":                   100,
	} {
		if points[series] != want {
			t.Errorf("%s is %v, want %v", series, points[series], want)
		}
	}
	gets, loads := r.Named("cache.get"), r.Named("cache.load")
	if len(gets) != 100 || len(loads) != 100 {
		t.Errorf("%d spans of misses and %d of loads", len(gets), len(loads))
	}
	for _, s := range r.Spans() {
		if s.Status.Code == codes.Error {
			t.Errorf("%s has failed: %+v", s.Name, s.Status)
		}
	}
	if s := loads[0]; s.Parent.SpanID() != gets[0].SpanContext.SpanID() {
		t.Errorf("the load is in %v, and not in the span of its miss", s.Parent)
	}
	w.Server.Kill(t)
	_, _ = i.Get(ctx, "another")
	Eventually(t, "Redis errors were counted", func() bool {
		for series, value := range r.Points(t) {
			if strings.HasPrefix(series, "nearside.redis.errors{error.type=") && value > 0 {
				return true
			}
		}
		return false
	})
}

// Background work must not be a child of a request that has ended. A refresh has its own trace with a link,
// and a caller that joins a load links to it.
func TestTelemetry_BackgroundAndSharedWorkIsLinked(t *testing.T) {
	r := telemetrytest.New(t)
	w := NewWorld(t)
	i := w.Instance(t, WithTelemetry(r), func(s *Setup) { s.Policy.TTL, s.Policy.RefreshAfter, s.Policy.Jitter = 2*time.Second, 0.05, cache.Off })
	w.Put("k", V1)
	held := w.Hold(t)
	leading, leader := Request(r, "leader")
	first := i.StartGet(leading, "k")
	held.Await(t, "the load")
	joining, joiner := Request(r, "joiner")
	second := i.StartGet(joining, "k")
	Eventually(t, "the second caller joins", func() bool { return i.Stats().Joined == 1 })
	held.Open()
	Receive(t, "the first answer", first).Must(t, V1)
	Receive(t, "the second answer", second).Must(t, V1)
	leader.End()
	joiner.End()
	get := r.Named("cache.get")
	if links := r.Named("joiner")[0].Links; len(get) != 1 || len(links) != 1 || links[0].SpanContext.SpanID() != get[0].SpanContext.SpanID() {
		t.Errorf("%d spans, links %v", len(get), links)
	}

	AwaitIdle(t, i.Client)
	var asked trace.SpanContext
	Eventually(t, "a refresh", func() bool {
		ctx, span := Request(r, "reader")
		before := i.Stats().Refreshes
		mustGetCtx(t, i, ctx, "k", V1)
		span.End()
		if asked = span.SpanContext(); RefreshesRunning(i.Cache) == 0 && i.Stats().Refreshes == before {
			return false
		}
		return true
	})
	Eventually(t, "the span of the refresh", func() bool { return len(r.Named("cache.refresh")) > 0 })
	s := r.Named("cache.refresh")[0]
	if s.Parent.IsValid() || len(s.Links) != 1 || s.SpanContext.TraceID() == asked.TraceID() {
		t.Errorf("the refresh has the parent %v and the links %v", s.Parent, s.Links)
	}
}

func mustGetCtx(t testing.TB, i *Instance, ctx context.Context, key, want string) {
	t.Helper()
	if v, err := i.Get(ctx, key); v != want || err != nil {
		t.Errorf("%q, %v", v, err)
	}
}

// Keys, values and addresses can contain secrets, so telemetry includes none of them, nor any long text.
func TestTelemetry_OmitsKeysValuesAndAddresses(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	r := telemetrytest.New(t)
	server := redistest.Start(t)
	w := NewWorldOn(t, server)
	i := w.Instance(t, WithTelemetry(r))
	ctx, span := Request(r, "request")
	w.Put("SECRET-key", "SECRET"+strings.Repeat("x", 1<<20))
	for range 2 {
		_, _ = i.Get(ctx, "SECRET-key")
	}
	w.Fail(errors.New("SECRET in an error of " + server.Addr()))
	_, _ = i.Get(ctx, "another SECRET")
	server.Kill(t)
	_, _ = i.Get(ctx, "a third SECRET")
	_ = i.Invalidate(ctx, "SECRET-key")
	span.End()
	var all strings.Builder
	for _, s := range r.Spans() {
		text := fmt.Sprintln(s.Name, attributesOf(s), s.Status, s.Events)
		if len(text) > 500 {
			t.Errorf("%d bytes: %.200s", len(text), text)
		}
		all.WriteString(text)
	}
	for series := range r.Points(t) {
		all.WriteString(series)
	}
	if text := all.String(); strings.Contains(text, "SECRET") || strings.Contains(text, server.Addr()) {
		t.Errorf("telemetry contains: %s", text)
	}
}

// The number of series is independent of the number of keys, and Close removes them.
func TestTelemetry_CardinalityIsBounded_Long(t *testing.T) {
	redistest.Slow(t)
	r := telemetrytest.New(t)
	w := NewWorld(t)
	i := w.Instance(t, WithTelemetry(r), WithHeartbeat(FastHeartbeat))
	i.AwaitLive(t)
	keys := make([]string, 20_000)
	for n := range keys {
		keys[n] = fmt.Sprint("k", n)
	}
	if _, err := i.GetMany(t.Context(), keys); err != nil {
		t.Fatal(err)
	}
	if n := len(r.Points(t)); n < 30 || n > 100 {
		t.Errorf("%d series", n)
	}
	MustDo(t, i.Client.Close())
	for _, name := range r.Names(t) {
		if !strings.HasSuffix(name, ".duration") && !strings.HasSuffix(name, ".commands") && name != "nearside.cache.age" {
			t.Errorf("%s is there after Close", name)
		}
	}
}

// Telemetry alone shows which tier served a value, how old it was, and whether an invalidation was missed.
func TestTelemetry_ExplainsAStaleRead(t *testing.T) {
	r := telemetrytest.New(t)
	server := redistest.Start(t)
	w := NewWorldOn(t, server)
	i := w.Instance(t, WithTelemetry(r), WithHeartbeat(SlowHeartbeat), func(s *Setup) {
		s.Policy.TTL, s.Policy.LocalTTL, s.Policy.StaleTTL, s.Policy.Jitter = 100*time.Millisecond, 50*time.Millisecond, time.Minute, cache.Off
	})
	i.AwaitLive(t)
	w.Put("price", "19.99")
	i.MustGet(t, "price", "19.99")
	AwaitIdle(t, i.Client)
	w.MakeGap(t, i)                        // an invalidation may have been missed
	time.Sleep(150 * time.Millisecond)     // the value expires
	w.Put("price", "24.99")                // the right price
	w.Fail(errors.New("database is down")) // so the correct price cannot be loaded
	ctx, span := Request(r, "GET /price")
	v, err := i.Get(ctx, "price")
	span.End()
	if v != "19.99" || err != nil {
		t.Fatalf("%q, %v: want the stale price", v, err)
	}
	gets := r.Named("cache.get")
	if text := attributesOf(gets[len(gets)-1]); !strings.Contains(text, "nearside.stale=true") || !strings.Contains(text, "nearside.why=failed") || !strings.Contains(text, "nearside.tier=redis") {
		t.Errorf("trace: %s", text)
	}
	loads := r.Named("cache.load")
	if s := loads[len(loads)-1]; s.Status.Code != codes.Error {
		t.Errorf("load span: %+v", s.Status)
	}
	points := r.Points(t)
	for _, series := range []string{
		"nearside.cache.stale{nearside.cache.name=users,nearside.why=failed}", "nearside.cache.age{nearside.cache.name=users,nearside.stale=true}",
		"nearside.bus.gaps{nearside.cause=error}",
	} {
		if points[series] < 1 {
			t.Errorf("%s is %v", series, points[series])
		}
	}
}

// Prometheus would interpret a decrease as a restart.
func TestTelemetry_CountersAreMonotonic(t *testing.T) {
	r := telemetrytest.New(t)
	w := NewWorld(t)
	i := w.Instance(t, WithTelemetry(r))
	for n := range 3 {
		_, _ = i.Get(t.Context(), fmt.Sprint("k", n)) // a missing row is a valid result
	}
	w.Fail(errors.New("database is down"))
	for n := range 5 {
		_, _ = i.Get(t.Context(), fmt.Sprint("another", n))
	}
	points := r.Points(t)
	for series, want := range map[string]float64{
		"nearside.cache.loads{nearside.cache.name=users,nearside.outcome=ok}":      3,
		"nearside.cache.loads{nearside.cache.name=users,nearside.outcome=failed}":  5,
		"nearside.cache.requests{nearside.cache.name=users,nearside.outcome=miss}": 8,
	} {
		if points[series] != want {
			t.Errorf("%s is %v, want %v", series, points[series], want)
		}
	}
}

// The loader must still see the request's span.
func TestTelemetry_NonRecordingTracerKeepsTheParentSpan(t *testing.T) {
	r := telemetrytest.New(t)
	ctx, span := Request(r, "request")
	defer span.End()
	i := NewWorld(t).Instance(t, func(s *Setup) {
		s.Config.Telemetry.Tracer = noop.NewTracerProvider()
		s.Loader = func(ctx context.Context, keys []string) (map[string]string, error) {
			if got := trace.SpanFromContext(ctx); got != span {
				t.Errorf("the loader has the span %v", got)
			}
			return nil, nil
		}
	})
	if _, err := i.Get(ctx, "k"); !errors.Is(err, cache.ErrNotFound) {
		t.Error(err)
	}
}

// The names of their providers distinguish the clients.
func TestTelemetry_ClientsHaveSeparateGauges(t *testing.T) {
	r := telemetrytest.New(t)
	w := NewWorld(t)
	named := func(name string) func(*Setup) { return func(s *Setup) { s.Config.Telemetry.Name = name } }
	w.Instance(t, WithTelemetry(r), named("a"), WithHeartbeat(SlowHeartbeat)).AwaitLive(t)
	w.Instance(t, WithTelemetry(r), named("b"), WithHeartbeat(SlowHeartbeat), func(s *Setup) { s.Redis.Addr = "127.0.0.1:1" })
	points := r.Points(t)
	if a, b := points["nearside.bus.live{nearside.instance=a}"], points["nearside.bus.live{nearside.instance=b}"]; a != 1 || b != 0 {
		t.Errorf("the buses are live: %v and %v, want 1 and 0", a, b)
	}
	for series := range points {
		if !strings.Contains(series, "nearside.instance=") {
			t.Errorf("%s has no instance attribute", series)
		}
	}
}

// The read inside the loader fails without a load, so it is not a load error, and its span names the cause.
func TestTelemetry_LoaderReadingItsOwnKey(t *testing.T) {
	r := telemetrytest.New(t)
	var i *Instance
	i = NewWorld(t).Instance(t, WithTelemetry(r), func(s *Setup) {
		s.Loader = cache.Single(func(ctx context.Context, key string) (string, error) { return i.Get(ctx, key) })
	})
	ctx, span := Request(r, "request")
	_, err := i.Update(ctx, "k", func(ctx context.Context) (string, error) { return i.Get(ctx, "k") })
	span.End()
	if s := i.Stats(); !errors.Is(err, cache.ErrNested) || s.Loads != 1 || s.LoadErrors != 1 {
		t.Errorf("Update = %v after %d loads with %d errors, want ErrNested and one failed load", err, s.Loads, s.LoadErrors)
	}
	AwaitIdle(t, i.Client)
	reads := 0
	for _, s := range r.Spans() {
		if s.Name == "cache.get" {
			if reads++; !strings.Contains(attributesOf(s), "error.type=nested") {
				t.Errorf("span %s has %s", s.Name, attributesOf(s))
			}
		}
	}
	if reads != 2 {
		t.Errorf("%d read spans, want 2", reads)
	}
}
