package ratelimit

import (
	"github.com/go-nearside/nearside/internal/telemetry"
	"github.com/go-nearside/nearside/internal/transport"
)

// observe exports the counters, including zeros, because Prometheus does not see an increase from no series
// to 1. Identities are never exported.
func (l *Limiter) observe() (err error) {
	l.scope = telemetry.Open(l.options.Telemetry, "github.com/go-nearside/nearside/ratelimit")
	l.stop, err = l.scope.Observe([]string{telemetry.Decisions, telemetry.LimitErrors, telemetry.ShadowDecisions}, func(r *telemetry.Reading) {
		for index, source := range sources {
			for outcome, n := range map[string]uint64{"allowed": l.stats.allowed[index].Load(), "refused": l.stats.refused[index].Load()} {
				r.Count(telemetry.Decisions, n, telemetry.LimiterName, l.name, telemetry.Outcome, outcome, telemetry.Source, string(source))
			}
		}
		for i, outcome := range shadowOutcomes {
			r.Count(telemetry.ShadowDecisions, l.stats.shadow[i].Load(), telemetry.LimiterName, l.name, telemetry.Outcome, outcome)
		}
		for class := range l.stats.errors {
			if class := transport.Class(class); class.Fault() {
				r.Count(telemetry.LimitErrors, l.stats.errors[class].Load(), telemetry.LimiterName, l.name, telemetry.ErrorType, class.String())
			}
		}
	})
	return err
}

// endSpan ends the span of a round trip. A denial is a normal result, not an error.
func (l *Limiter) endSpan(span telemetry.Span, calls []*call, err error) {
	if len(calls) == 1 && err == nil {
		err = calls[0].result.Err // Redis rejected the command, so the failure policy decided
		outcome := "refused"
		if calls[0].result.Allowed {
			outcome = "allowed"
		}
		span.Text(telemetry.Outcome, outcome)
		span.Text(telemetry.Source, string(calls[0].result.Source))
	}
	if err != nil {
		span.End(transport.Classify(err).String())
		return
	}
	span.End("")
}
