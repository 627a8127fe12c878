package base

import (
	"testing"
	"time"

	"pgregory.net/rapid"
)

// Jitter never lengthens a TTL, and never shortens it by more than its fraction or below a millisecond.
func TestJitter_StaysWithinBounds(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p := Policy{Jitter: rapid.Float64Range(1e-9, 0.5).Draw(t, "jitter")}
		ttl := time.Duration(rapid.OneOf(
			rapid.Int64Range(int64(MinTTL), 10*int64(MinTTL)), rapid.Int64Range(int64(MinTTL), int64(time.Hour)), rapid.Int64Range(int64(MinTTL), int64(10*365*24*time.Hour)),
		).Draw(t, "TTL"))
		least := max(MinTTL, ttl-time.Duration(p.Jitter*float64(ttl))-1)
		for range 20 {
			if got := p.Jittered(ttl); got > ttl || got < least {
				t.Fatalf("%v became %v, want %v to %v", ttl, got, least, ttl)
			}
		}
	})
}

func TestJitter_NeverShortensBelowAMillisecond(t *testing.T) {
	p := Policy{Jitter: 0.5}
	for range 100 {
		if got := p.Jittered(MinTTL); got != MinTTL {
			t.Fatalf("a millisecond became %v", got)
		}
	}
}

func TestJitter_CanBeDisabled(t *testing.T) {
	p := Policy{TTL: time.Hour, Jitter: Off}
	for range 100 {
		if got := p.Jittered(p.TTL); got != p.TTL {
			t.Fatalf("without jitter, %v became %v", p.TTL, got)
		}
	}
}

// Keys that are filled together must not expire together. Each TTL is shortened by a random fraction, evenly
// distributed over the configured range.
func TestJitter_SpreadsExpiryEvenly(t *testing.T) {
	p := Policy{TTL: time.Hour, Jitter: 0.1} // up to 6 minutes
	const draws, parts = 10_000, 10
	var counts [parts]int
	for range draws {
		short := p.TTL - p.Jittered(p.TTL)
		counts[min(parts-1, int(short*parts/(6*time.Minute)))]++
	}
	for i, n := range counts {
		if n < draws/parts*7/10 || n > draws/parts*13/10 { // ten standard deviations
			t.Errorf("of %d TTLs %d lie in part %d of %d: %v", draws, n, i, parts, counts)
		}
	}
}
