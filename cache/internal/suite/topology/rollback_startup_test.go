package topology

import (
	"context"
	"testing"
	"time"

	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/metric/noop"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/telemetry"
	"github.com/go-nearside/nearside/metrics"
)

// The bus can subscribe before Open has installed the handler that hears of that.
func TestRollback_ReplaysALogoutAfterASlowOpen(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d := standaloneDeployment(t)
	MustDo(t, d.logInBeforeSnapshot(t).client.Close())
	config := cache.Config{Namespace: d.namespace, Heartbeat: 500 * time.Millisecond, Telemetry: metrics.Providers{Meter: slowMeters{t: t}}}
	s := &service{client: Open(t, d.nodes()[0].Client(t), Patient(config))}
	s.sessions = MustNew[string, string](t, s.client, "sessions", nil, cache.Granting(time.Hour))
	AwaitMarks(t, s.client)

	MustDo(t, s.sessions.Invalidate(t.Context(), removedKeys...))
	d.goBack(t, s)
	mustKeepLogins(t, s)
	mustHave(t, s.sessions, removedKeys, 0)
}

// slowMeters delays Open until the metrics of its client show a live bus.
type slowMeters struct {
	noop.MeterProvider
	t *testing.T
}

func (p slowMeters) Meter(string, ...metric.MeterOption) metric.Meter { return slowMeter{t: p.t} }

type slowMeter struct {
	noop.Meter
	t *testing.T
}

type namedGauge struct {
	noop.Int64ObservableGauge
	name string
}

func (slowMeter) Int64ObservableGauge(name string, _ ...metric.Int64ObservableGaugeOption) (metric.Int64ObservableGauge, error) {
	return namedGauge{name: name}, nil
}

func (m slowMeter) RegisterCallback(observe metric.Callback, _ ...metric.Observable) (metric.Registration, error) {
	Eventually(m.t, "a live bus", func() bool {
		var o busObserver
		MustDo(m.t, observe(context.Background(), &o))
		return o.live
	})
	return noop.Registration{}, nil
}

type busObserver struct {
	noop.Observer
	live bool
}

func (o *busObserver) ObserveInt64(of metric.Int64Observable, value int64, _ ...metric.ObserveOption) {
	gauge, _ := of.(namedGauge)
	if gauge.name == telemetry.BusLive {
		o.live = value == 1
	}
}
