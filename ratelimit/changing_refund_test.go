package ratelimit_test

import (
	"testing"
	"time"

	"github.com/go-nearside/nearside/ratelimit"
)

func TestSettle_AfterAChangeOfCountAndAlgorithm(t *testing.T) {
	for from, before := range algorithms {
		for to, after := range algorithms {
			inEachStore(t, func(t *testing.T, l *ratelimit.Limiter) {
				plan := after(ratelimit.PerHour(200).Named("plan"))
				reserved := allow(t, l, "id", 80, before(ratelimit.PerHour(100).Named("plan")))
				time.Sleep(time.Millisecond)
				allow(t, l, "id", 1, plan)
				err := l.Settle(t.Context(), reserved, 30)
				if got := peek(t, l, plan).Remaining; err != nil || got < 168 || got > 169 { // a bucket withholds its refill
					t.Errorf("%s to %s: %d remaining, %v", from, to, got, err)
				}
			})
		}
	}
}

// TestSettle_DoesNotEmptyASmallerVersion checks a downgrade after a refund that exceeds what the smaller plan could count.
func TestSettle_DoesNotEmptyASmallerVersion(t *testing.T) {
	for from, small := range algorithms {
		for to, large := range algorithms {
			for actual, want := range map[int64]int64{0: 7, 4: 3, 12: 0} {
				inEachStore(t, func(t *testing.T, l *ratelimit.Limiter) {
					plan := small(ratelimit.PerHour(10).Named("plan"))
					allow(t, l, "id", 3, plan)
					err := l.Settle(t.Context(), allow(t, l, "id", 15, large(ratelimit.PerHour(100).Named("plan"))), actual)
					if got := peek(t, l, plan).Remaining; err != nil || got != want {
						t.Errorf("%s and %s, settled at %d: %d remaining, %v; want %d", from, to, actual, got, err, want)
					}
				})
			}
		}
	}
}

func TestGiveBack_BesideAVersionWithALongerPeriod(t *testing.T) {
	for name, algorithm := range algorithms {
		inEachStore(t, func(t *testing.T, l *ratelimit.Limiter) {
			allow(t, l, "id", 500, algorithm(ratelimit.PerHour(1000).Named("plan")))
			time.Sleep(5 * time.Minute)
			plan := algorithm(ratelimit.PerMinute(5).Named("plan"))
			err := l.GiveBack(t.Context(), allow(t, l, "id", 5, plan))
			if got := peek(t, l, plan).Remaining; err != nil || got != 5 {
				t.Errorf("%s: %d remaining, %v", name, got, err)
			}
		})
	}
}

func TestGiveBack_OfASmallerCalendarQuota(t *testing.T) {
	inEachStore(t, func(t *testing.T, l *ratelimit.Limiter) {
		small := ratelimit.PerCalendarDay(10, time.UTC).Named("plan")
		reserved := allow(t, l, "id", 5, small)
		allow(t, l, "id", 8, ratelimit.PerCalendarDay(100, time.UTC).Named("plan"))
		time.Sleep(time.Minute)
		err := l.GiveBack(t.Context(), reserved)
		if got := peek(t, l, small).Remaining; err != nil || got != 2 {
			t.Errorf("%d remaining, %v", got, err)
		}
	})
}

func TestGiveBack_SkipsALaterWindowOfAnotherVersion(t *testing.T) {
	for _, name := range []string{"fixed", "strict"} {
		inEachStore(t, func(t *testing.T, l *ratelimit.Limiter) {
			perSecond := algorithms[name](ratelimit.PerSecond(5).Named("plan"))
			reserved := allow(t, l, "id", 3, algorithms[name](ratelimit.PerMinute(100).Named("plan")))
			time.Sleep(20 * time.Second)
			allow(t, l, "id", 4, perSecond)
			err := l.GiveBack(t.Context(), reserved)
			if got := peek(t, l, perSecond).Remaining; err != nil || got != 1 {
				t.Errorf("%s: %d remaining, %v", name, got, err)
			}
		})
	}
}
