package ratelimit

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

func decideLocally(t *testing.T, m *localLimits, limits ...Limit) *call {
	t.Helper()
	buckets, err := appendBuckets(nil, limits)
	if err != nil {
		t.Fatal(err)
	}
	c := &call{key: "id", cost: 1, limits: limits, buckets: buckets}
	c.result = m.decide(c)
	return c
}

func TestFailLocal_OverdraftIsBounded(t *testing.T) {
	m, limit := newLocals(1, maxIdentities), PerMinute(20)
	var calls []*call
	for range 20 {
		calls = append(calls, decideLocally(t, m, limit))
	}
	for _, c := range calls {
		m.settle(c, 1000, time.Now())
	}
	if got := decideLocally(t, m, limit).result.ResetAfter; got < 9*time.Minute || got > 10*time.Minute {
		t.Errorf("the bucket refills in %v, want 10m", got)
	}
}

func TestFailLocal_ChangingCalendarQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newLocals(1, maxIdentities)
		for day := range 2 {
			var last *call
			for i := range int64(200) {
				last = decideLocally(t, m, PerCalendarDay(250-i, time.UTC))
			}
			if n := len(m.identities.byKey["id"].usages); last.result.Allowed || n > maxUnnamed+maxVersions+1 {
				t.Errorf("day %d: allowed %v, %d entries", day, last.result.Allowed, n)
			}
			time.Sleep(25 * time.Hour)
			if !decideLocally(t, m, PerCalendarDay(1, time.UTC)).result.Allowed {
				t.Error("the quota did not reset")
			}
		}
	})
}

func TestIdentities_LightUsersDoNotDisplaceOneAtItsLimit(t *testing.T) {
	for _, limit := range []Limit{PerHour(5), PerHour(5).Fixed(), PerHour(5).Strict()} {
		m := newLocals(1, 100)
		blocked := decideLocally(t, m, limit)
		for range 4 {
			m.decide(blocked)
		}
		for i := range 10_000 {
			m.decide(&call{key: strconv.Itoa(i), cost: 1, limits: blocked.limits, buckets: blocked.buckets})
		}
		if r := m.decide(blocked); r.Allowed || len(m.identities.byKey) != 100 {
			t.Errorf("%+v: allowed %v, %d identities", limit, r.Allowed, len(m.identities.byKey))
		}
	}
}
