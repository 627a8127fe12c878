package tables

import (
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// Audits begin warmUpTime after the first hit of a function, so that short tests which count queries do not see them.
	warmUpTime = 10 * time.Second

	// Each auditInterval has at most one audit, which is followed by a pause of at least restFactor times its query, up to maxRest.
	auditInterval = 1500 * time.Millisecond
	restFactor    = 20
	maxRest       = 20 * time.Second
	// maxDraw is the part of an interval in which its audit is chosen.
	maxDraw = auditInterval / 2
)

// schedule chooses the hits of a function that are audited. The same hits at the same times always yield the same choice.
type schedule struct {
	longestGap uint64 // between two samples; 0 if there are none
	hits       atomic.Uint64
	nextSample atomic.Uint64 // a value of hits

	mu      sync.Mutex // guards the remaining fields
	random  *rand.Rand
	gap     uint64    // it doubles up to longestGap
	next    time.Time // when an audit may begin; zero before the first hit
	begun   bool      // there has been an audit
	running time.Time // until when an audit counts as running, because its query may hang
	missed  int       // the samples since the last audit that came too early
	opened  time.Time // of the first one that did not, or zero
}

// start sets the fraction of the hits that are sampled in the long run.
func (s *schedule) start(rate float64) {
	if rate > 0 {
		s.longestGap = uint64(min(math.Round(1/rate), math.MaxUint32))
	}
	s.random = rand.New(rand.NewPCG(0, 0))
}

// samples counts a hit, and reports whether it must be passed to admits.
func (s *schedule) samples() bool { return s.longestGap != 0 && s.hits.Add(1) >= s.nextSample.Load() }

// admits reports whether a sample is audited, provided that this is possible now. If so, finish must follow.
func (s *schedule) admits(possible bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.nextSample.Store(s.hits.Load() + s.nextGapLocked())
	now := time.Now()
	if s.next.IsZero() {
		s.next = now.Add(warmUpTime)
	}
	if paused := now.Before(s.next) || now.Before(s.running); paused || !possible {
		s.missed++
		return false
	}
	if s.begun && !s.drawLocked(now) {
		return false
	}

	s.next = now.Add(auditInterval)
	if s.begun {
		s.next = s.next.Add(-min(now.Sub(s.opened), maxDraw))
	}
	s.begun = true
	s.running = now.Add(maxRest)
	s.missed = 0
	s.opened = time.Time{}
	return true
}

// nextGapLocked varies the gap by one, because a job that reads its keys in a cycle would otherwise have the same ones audited.
func (s *schedule) nextGapLocked() uint64 {
	s.gap = min(max(1, 2*s.gap), s.longestGap)
	if s.gap == 1 {
		return 1
	}
	return s.gap - 1 + s.random.Uint64N(3)
}

// drawLocked passes over about as many samples as the pause has, for at most maxDraw. Otherwise a job that reads its keys in
// bursts would only have the first ones audited.
func (s *schedule) drawLocked(now time.Time) (chosen bool) {
	if s.opened.IsZero() {
		s.opened = now
	}
	return s.random.IntN(s.missed+1) == 0 || now.Sub(s.opened) >= maxDraw
}

// finish records the end of an audit.
func (s *schedule) finish(began time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running = time.Time{}
	rest := min(restFactor*time.Since(began), maxRest)
	if rested := time.Now().Add(rest); rested.After(s.next) {
		s.next = rested
	}
}

// restart returns to short gaps, because a wrong declaration makes another mismatch likely.
func (s *schedule) restart() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.gap = 0
	s.nextSample.Store(0)
}
