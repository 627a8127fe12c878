package main

import (
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/redis/go-redis/v9/logging"
	"go.uber.org/goleak"
)

// TestSteps_EachImprovesOnThePrevious checks that the program's claims hold, except those that depend on the
// machine's speed.
func TestSteps_EachImprovesOnThePrevious(t *testing.T) {
	defer goleak.VerifyNone(t)
	logging.Disable()
	all, err := run(context.Background(), io.Discard, time.Second)
	if err != nil {
		t.Fatal(err)
	}
	bare, cached, invalidating, batched, two, noRedis := all[0], all[1], all[2], all[3], all[4], all[5]
	noDatabase, resilient, limited := all[6], all[7], all[9]
	for i, m := range all {
		if m.answers == 0 {
			t.Errorf("step %d has no answer: %+v", i+1, m)
		}
	}
	if bare.old > 0 || bare.failed > 0 {
		t.Errorf("bare: %+v", bare)
	}
	if per := func(m measured) float64 { return float64(m.queries) / float64(m.answers) }; 2*per(cached) > per(bare) || per(batched) > per(invalidating) {
		t.Errorf("queries for a page: %.2f bare, %.2f cached, %.2f invalidating, %.2f batched", per(bare), per(cached), per(invalidating), per(batched))
	}
	if cached.old == 0 || invalidating.old > 0 || batched.old > 0 || two.old > two.answers/20 {
		t.Errorf("old prices: %d without Invalidate, %d and %d with it, %d on two instances", cached.old, invalidating.old, batched.old, two.old)
	}
	if noRedis.failed > 0 {
		t.Errorf("without Redis %d pages fail", noRedis.failed)
	}
	if noDatabase.stale > 0 || noDatabase.failed == 0 || resilient.stale == 0 || resilient.failed >= noDatabase.failed {
		t.Errorf("without a database: %+v; with stale values: %+v", noDatabase, resilient)
	}
	// Redis does not count the requests that FailLocal admits after a timeout, so each can admit the full rate.
	if most := 2 * loadsPerSecond * (1 + limited.took.Seconds()); limited.missing == 0 || float64(limited.missing) > most {
		t.Errorf("a flood costs %d queries, and the limit allows %.0f", limited.missing, most)
	}
	if limited.failed > 0 {
		t.Errorf("%d pages of well-behaved users were refused", limited.failed)
	}
}

// A busy Redis misses the limiter's timeout, which has the same effect as this outage.
func TestLimited_HoldsWithoutRedis(t *testing.T) {
	logging.Disable()
	w, err := newWorld(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer w.close()
	began := time.Now()
	s, err := newLimited(w)
	if err != nil {
		t.Fatal(err)
	}
	defer s.close()
	w.killRedis()
	for id := range int64(10 * loadsPerSecond) {
		if _, err := s.page(t.Context(), "flooder", []int64{products + 1 + id}); err != nil && !errors.Is(err, errTooMany) {
			t.Fatal(err)
		}
	}
	if queries, most := w.queries.Load(), loadsPerSecond*(1+time.Since(began).Seconds()); queries == 0 || float64(queries) > most {
		t.Errorf("a flood costs %d queries, and the limit allows %.0f", queries, most)
	}
}
