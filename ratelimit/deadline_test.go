package ratelimit_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/ratelimit"
)

func TestLimit_RefusesAPeriodUntilADeadline(t *testing.T) {
	const left = 7*time.Hour - 177*time.Microsecond
	inEachStore(t, func(t *testing.T, l *ratelimit.Limiter) {
		limit := ratelimit.Per(5, left)
		for _, refused := range []ratelimit.Limit{limit, limit.Fixed(), limit.Strict(), limit.Fixed().Named("plan"), limit.Fixed().Shadow()} {
			r, err := l.Allow(t.Context(), "id", refused)
			if r.Allowed || !errors.As(err, new(*ratelimit.ConfigError)) || !strings.Contains(err.Error(), "PerCalendarDay") {
				t.Errorf("%#v: %+v, %v", refused, r, err)
			}
		}
	})
}

func TestLimit_AcceptsAnyQuotientOfAMinute(t *testing.T) {
	for name, algorithm := range algorithms {
		for n := time.Duration(1); n <= 1000; n++ {
			if err := algorithm(ratelimit.Per(1, time.Minute/n)).Check(); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
}

// TestQuota_UntilADeadline runs the recipe in docs/limits.md.
func TestQuota_UntilADeadline(t *testing.T) {
	inEachStore(t, func(t *testing.T, l *ratelimit.Limiter) {
		limit := ratelimit.Per(500, 90*24*time.Hour).Fixed()
		for term := range 2 {
			end := time.Now().Add(20 * 24 * time.Hour)
			admitted := 0
			for left := time.Until(end); left > time.Second; left = time.Until(end) {
				if allow(t, l, "id", 100, limit).Allowed {
					admitted += 100
				}
				time.Sleep(left / 5)
			}
			if err := l.Reset(t.Context(), "id"); err != nil || admitted != 500 {
				t.Errorf("term %d: %d were admitted, %v; want 500", term, admitted, err)
			}
		}
	})
}

// TestStoredWindow_UntilADeadlineCarriesOver checks the state that v0.7.0 stores for a period that is now refused.
func TestStoredWindow_UntilADeadlineCarriesOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rdb := dialFake(t)
		l := newLimiter(t, rdb, ample)
		state := fmt.Sprintf("plan,w,1,1,25199999823,5,%d,3;", time.Now().UnixMicro())
		if err := rdb.Set(t.Context(), l.Key("id"), state, 7*time.Hour).Err(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour)
		if r := allow(t, l, "id", 1, ratelimit.Per(5, 24*time.Hour).Fixed().Named("plan")); r.Remaining != 1 {
			t.Errorf("%+v", r)
		}
	})
}
