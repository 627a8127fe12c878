package ratelimit_test

import (
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"
	_ "time/tzdata"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/ratelimit"
)

func TestCalendarQuota_ResetsAtTheBoundary(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	at := func(day, hour int) time.Time { return time.Date(2000, time.March, day, hour, 0, 0, 0, berlin) }
	for limit, end := range map[ratelimit.Limit]time.Time{
		ratelimit.PerCalendarHour(3, berlin):                               at(26, 1),
		ratelimit.PerCalendarDay(3, berlin):                                at(27, 0), // a day of 23 hours
		ratelimit.PerCalendarDay(3, berlin).Named("plan"):                  at(27, 0),
		{Count: 3, Calendar: ratelimit.PerCalendarDay(1, berlin).Calendar}: at(27, 0),
		ratelimit.PerCalendarMonth(3, berlin):                              at(32, 0),
		ratelimit.PerCalendarMonth(3, berlin).RenewsOn(1):                  at(32, 0),
		ratelimit.PerCalendarMonth(3, berlin).RenewsOn(27):                 at(27, 0),
		ratelimit.PerCalendarMonth(3, berlin).RenewsOn(26).Named("plan"):   at(31+26, 0),
	} {
		synctest.Test(t, func(t *testing.T) {
			time.Sleep(time.Until(at(26, 0)) + time.Minute)
			l := newLimiter(t, dialFake(t), ample)
			first := passes(t, l, 5, limit)
			time.Sleep(time.Until(end) - time.Second)
			last := allow(t, l, "id", 1, limit)
			time.Sleep(time.Second)
			if next := passes(t, l, 5, limit); first != 3 || last.RetryAfter != time.Second || next != 3 {
				t.Errorf("%v: %d passed, then %+v, then %d", limit, first, last, next)
			}
		})
	}
	if err := ratelimit.PerCalendarDay(3, nil).Check(); !errors.As(err, new(*ratelimit.ConfigError)) {
		t.Errorf("nil location: %v", err)
	}
}

func TestCalendarQuota_BillingDayIsValidatedAndPrinted(t *testing.T) {
	month := ratelimit.PerCalendarMonth(3, time.UTC)
	for _, limit := range []ratelimit.Limit{month.RenewsOn(0), month.RenewsOn(32), ratelimit.PerCalendarDay(3, time.UTC).RenewsOn(2), ratelimit.PerHour(3).RenewsOn(2)} {
		if err := limit.Check(); !errors.As(err, new(*ratelimit.ConfigError)) {
			t.Errorf("%+v: %v", limit, err)
		}
	}
	var parsed ratelimit.Calendar
	text, err := month.RenewsOn(15).Calendar.MarshalText()
	if err := errors.Join(err, parsed.UnmarshalText(text)); err != nil || string(text) != "month UTC 15" || parsed != month.RenewsOn(15).Calendar {
		t.Errorf("%s was parsed as %v, %v", text, parsed, err)
	}
	for _, text := range []string{"month UTC 0", "month UTC 32", "month UTC x", "day UTC 2", "month 15"} {
		if parsed.UnmarshalText([]byte(text)) == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}

func TestUnnamedLimit_WithChangingNumbers(t *testing.T) {
	server := redistest.Shared(t)
	for name, limit := range map[string]func(call int) ratelimit.Limit{
		"window": func(call int) ratelimit.Limit {
			return ratelimit.Per(100, 7*time.Hour-time.Duration(call)*time.Second).Fixed()
		},
		"bucket": func(call int) ratelimit.Limit {
			return ratelimit.Per(100, 240*time.Hour+time.Duration(call)*time.Second)
		},
	} {
		var log redistest.Log
		l := newLimiter(t, server.Client(t), ratelimit.Options{Budget: 5 * time.Second, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		allowed := 0
		for call := range 500 {
			if allow(t, l, name, 1, limit(call)).Allowed {
				allowed++
			}
		}
		if size := server.Admin().StrLen(t.Context(), l.Key(name)).Val(); allowed != 100 || size > 4096 || log.Count("needs a name") != 1 {
			t.Errorf("%s: %d passed, %d bytes stored, log %q", name, allowed, size, log.String())
		}
	}
	l := newLimiter(t, server.Client(t), ample)
	if a, b := passes(t, l, 9, ratelimit.PerHour(3).Fixed()), passes(t, l, 9, ratelimit.PerHour(5).Fixed()); a != 3 || b != 5 {
		t.Errorf("two constant limits passed %d and %d", a, b)
	}
}
