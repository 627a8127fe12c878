package group

import (
	"testing"
	"testing/synctest"
	"time"
)

// A pause of the process is imitated by timers that fire late.
func TestAwaitClose_AllowsForPauses(t *testing.T) {
	const timeout, pause, never = time.Second, 500 * time.Millisecond, time.Hour
	for name, test := range map[string]struct {
		pauses     int
		closedAt   time.Duration
		wantClosed bool
		wantTook   time.Duration
	}{
		"no pause":                 {0, timeout + time.Millisecond, false, timeout},
		"closed soon after":        {1, timeout + pause + time.Millisecond, true, timeout + pause + time.Millisecond},
		"not closed after a pause": {1, never, false, timeout + pause + afterPause},
		"endless pauses":           {1000, never, false, timeout + pause + maxPauses*(afterPause+pause)},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ch := make(chan struct{})
				defer time.AfterFunc(test.closedAt, func() { close(ch) }).Stop()
				pauses := test.pauses
				after := func(d time.Duration) <-chan time.Time {
					if pauses > 0 {
						pauses--
						d += pause
					}
					return time.After(d)
				}

				began := time.Now()
				closed := awaitClose(ch, timeout, after)
				if took := time.Since(began); closed != test.wantClosed || took != test.wantTook {
					t.Errorf("returned %t after %v, want %t after %v", closed, took, test.wantClosed, test.wantTook)
				}
			})
		})
	}
}
