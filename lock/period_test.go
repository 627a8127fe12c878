package lock_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	_ "time/tzdata"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/lock"
)

const day = 24 * time.Hour

func succeed(context.Context, *lock.Lease, lock.Period) error { return nil }

func TestJobs_RunsPerSchedule_Long(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	mustNil(t, err)
	type schedule func(l *lock.Locker, call int) (bool, error)
	once := func(l *lock.Locker, name string, period time.Duration) (bool, error) {
		return l.Once(context.Background(), name, period, func(context.Context, *lock.Lease) error { return nil })
	}
	per := func(period func(time.Time) lock.Period) schedule {
		return func(l *lock.Locker, _ int) (bool, error) {
			return l.OncePer(context.Background(), "job", period(time.Now().In(berlin)), succeed)
		}
	}
	daily := func(l *lock.Locker, _ int) (bool, error) { return once(l, "job", day) }
	for name, c := range map[string]struct {
		every       time.Duration
		calls, runs int
		call        schedule
	}{
		"Once with the month in the name": {day, 366, 12, func(l *lock.Locker, _ int) (bool, error) {
			return once(l, "invoices "+time.Now().UTC().Format("2006-01"), 31*day)
		}},
		"Once, daily, polled hourly": {time.Hour, 30 * 24, 30, daily},
		"Once, daily, called early":  {day - time.Minute, 30, 30, daily},
		"Once, changed to hourly": {time.Hour, 21, 21, func(l *lock.Locker, call int) (bool, error) {
			if call == 0 {
				return daily(l, call)
			}
			return once(l, "job", time.Hour)
		}},
		"Month": {3 * day, 122, 12, per(lock.Month)},
		"Day":   {12 * time.Hour, 60, 30, per(lock.Day)},
		"Hour":  {20 * time.Minute, 30, 10, per(lock.Hour)},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := miniredis.NewMiniRedis()
				server.ClockTTL(true)
				t.Cleanup(server.Close)
				t.Cleanup(synctest.Wait) // a dial of go-redis can outlast its client, and must not overlap Close
				rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1", Dialer: func(context.Context, string, string) (net.Conn, error) { return server.Dial() }})
				t.Cleanup(func() { rdb.Close() })
				runs := 0
				for call := range c.calls {
					l := newLocker(t, rdb, lock.Options{}) // a new process, as under cron
					ran, err := c.call(l, call)
					mustNil(t, errors.Join(err, l.Close()))
					if ran {
						runs++
					}
					time.Sleep(c.every)
				}
				if runs != c.runs {
					t.Errorf("%d runs, want %d", runs, c.runs)
				}
			})
		})
	}
}

func TestOnce_FreedRunKeepsTheNextRecord(t *testing.T) {
	server := redistest.Shared(t)
	l, other := newLocker(t, server.Client(t), lock.Options{}), newLocker(t, server.Client(t), lock.Options{})
	_, _, key := l.OnceKeys("job")
	var record string
	_, err := l.Once(t.Context(), "job", 20*time.Millisecond, func(context.Context, *lock.Lease) error {
		_, err := other.Free(t.Context(), "job")
		time.Sleep(30 * time.Millisecond) // the period elapses
		_, next := other.Once(t.Context(), "job", 20*time.Millisecond, func(context.Context, *lock.Lease) error { return nil })
		record = server.Admin().Get(t.Context(), key).Val()
		return errors.Join(err, next)
	})
	is(t, err, lock.ErrLost)
	if now := server.Admin().Get(t.Context(), key).Val(); now != record || !strings.HasSuffix(now, " done") {
		t.Errorf("the record changed from %q to %q", record, now)
	}
}

func TestOncePer_SkipInspectAndReset(t *testing.T) {
	for name, rdb := range map[string]redis.UniversalClient{"standalone": redistest.Shared(t).Client(t), "cluster": redistest.SharedCluster(t).Client(t)} {
		l, ctx, period := newLocker(t, rdb, lock.Options{}), t.Context(), lock.Period{Key: "batch {17}"}
		expect := func(want bool) func(bool, error) {
			return func(got bool, err error) {
				if t.Helper(); got != want || err != nil {
					t.Errorf("%s: got %v, %v; want %v", name, got, err, want)
				}
			}
		}
		_, err := l.OncePer(ctx, "job", period, func(_ context.Context, _ *lock.Lease, notified lock.Period) error {
			expect(true)(notified == period, nil)
			_, err := l.TryOncePer(ctx, "job", period, succeed)
			is(t, err, lock.ErrBusy)
			return io.EOF
		})
		is(t, err, io.EOF)
		for range 2 {
			expect(false)(l.Completed(ctx, "job", period))
			expect(true)(l.TryOncePer(ctx, "job", period, succeed))
			expect(false)(l.OncePer(ctx, "job", period, succeed))
			expect(true)(l.Completed(ctx, "job", period))
			mustNil(t, l.ResetCompletion(ctx, "job", period))
		}
		_, err = l.OncePer(ctx, "job", lock.Period{}, succeed)
		expect(true)(errors.As(err, new(*lock.ConfigError)), nil)
	}
}

func TestOncePer_WarnsOfEviction(t *testing.T) {
	for policy, want := range map[string]int{"noeviction": 0, "volatile-lru": 1} {
		var log redistest.Log
		server := redistest.Start(t, "--maxmemory", "100mb", "--maxmemory-policy", policy)
		l := newLocker(t, server.Client(t), lock.Options{Logger: slog.New(slog.NewTextHandler(&log, nil))})
		for _, key := range []string{"a", "b"} {
			_, err := l.OncePer(t.Context(), "job", lock.Period{Key: key}, succeed)
			mustNil(t, err)
		}
		if log.Count("may evict") != want {
			t.Errorf("%s: want %d warnings in %q", policy, want, log.String())
		}
	}
}

func TestPeriod_Previous(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	mustNil(t, err)
	repeatedHour := time.Date(2026, time.October, 25, 1, 30, 0, 0, time.UTC).In(berlin)
	for want, period := range map[string]lock.Period{
		"2026-02":             lock.Month(time.Date(2026, time.March, 31, 12, 0, 0, 0, berlin)),
		"2025-12":             lock.Month(time.Date(2026, time.January, 1, 0, 0, 0, 0, berlin)),
		"2026-03-29":          lock.Day(time.Date(2026, time.March, 30, 0, 30, 0, 0, berlin)), // a day of 23 hours
		"2026-10-25T02+02:00": lock.Hour(repeatedHour),
	} {
		if got := period.Previous(); got.Key != want || !got.End.Equal(period.Start) {
			t.Errorf("before %s: %+v, want %s", period.Key, got, want)
		}
	}
	if got := (lock.Period{Key: "batch-17"}).Previous(); got != (lock.Period{}) {
		t.Errorf("before a custom period: %+v", got)
	}
}
