package ratelimit

// Key returns where the state of an identity is stored.
func (l *Limiter) Key(id string) string { return l.key(id) }

// ProbedShards reports whether the limiter knows if it may merge script calls.
func (l *Limiter) ProbedShards() bool { return l.calls.MergingKnown() }
