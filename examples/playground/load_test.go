package main

import (
	"context"
	"errors"
	"testing"
)

// fixedInstance answers every read with version 0.
type fixedInstance struct {
	instance
	from string
}

func (i fixedInstance) get(context.Context, int64) (answer, error) { return answer{from: i.from}, nil }

func TestRead_CountsMarkedAnswersAsOld(t *testing.T) {
	for from, marked := range map[string]int{"local": 0, "stale": 1} {
		s := &side{instances: []instance{fixedInstance{from: from}}, seen: make([]counts, 1)}
		for id := range s.invalidated {
			s.invalidated[id].Store(1)
		}
		s.read(t.Context(), 0)
		if got := s.seen[0]; got.old != 1 || got.marked != marked {
			t.Errorf("%s: %d old and %d marked answers, want 1 and %d", from, got.old, got.marked, marked)
		}
	}
}

// Switches wait for each other, and a slow Redis made their queue outlast the shutdown.
func TestServeStale_SkipsTheSwitchOfARequestThatHasEnded(t *testing.T) {
	w := &world{stale: staleNever}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	err := w.serveStale(ended, staleRedis)
	if !errors.Is(err, context.Canceled) || w.stale != staleNever {
		t.Errorf("got the setting %q and %v", w.stale, err)
	}
}
