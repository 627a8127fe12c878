package ratelimit

// noteFailure logs the start of a Redis outage, which the fallback policy would otherwise hide.
func (l *Limiter) noteFailure(err error) {
	if l.outage.Fail() {
		l.options.Logger.Warn("nearside: Redis unavailable; rate limiter is using its fallback policy", "limiter", l.name, "policy", l.options.OnFailure.String(), "error", err)
	}
}

// noteAnswer logs the end of an outage.
func (l *Limiter) noteAnswer() {
	if s, report := l.outage.Recover(); report {
		l.options.Logger.Warn("nearside: Redis recovered; rate limiter is using it again", "limiter", l.name, "after", s.Duration.String(), "calls", s.Failures)
	}
}
