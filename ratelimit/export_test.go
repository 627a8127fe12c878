package ratelimit

// Key returns the Redis key of an identity.
func (l *Limiter) Key(id string) string { return l.key(id) }

// ProbedShards reports whether the limiter knows if it may merge script calls.
func (l *Limiter) ProbedShards() bool {
	_, known := l.calls.Topology().MultiKey.Known()
	return known
}
