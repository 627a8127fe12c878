package login

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// attempts returns the times at which a caller that retries every second reaches a server that refuses it.
func attempts(t *testing.T, g *Gate, during time.Duration, password func() string) (times []time.Duration) {
	for start := time.Now(); time.Since(start) < during; time.Sleep(time.Second) {
		c := Of("app", password())
		err := g.Check(c)
		if err == nil {
			times = append(times, time.Since(start))
			err = g.Refused(c, io.EOF)
		}
		if !errors.Is(err, io.EOF) {
			t.Fatalf("err = %v, want the refusal", err)
		}
	}
	return times
}

func expect(t *testing.T, got []time.Duration, seconds ...time.Duration) {
	t.Helper()
	for i := range seconds {
		seconds[i] *= time.Second
	}
	if !slices.Equal(got, seconds) {
		t.Errorf("attempts at %v, want %v", got, seconds)
	}
}

func TestGate_PausesGrowUntilALoginSucceeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g Gate
		same := func() string { return "old" }
		expect(t, attempts(t, &g, 70*time.Minute, same), 0, 30, 330, 2130, 3930)
		g.Accepted()
		expect(t, attempts(t, &g, time.Minute, same), 0, 30)
	})
}

func TestGate_AllowsANewPasswordOncePerPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g Gate
		token := func() string { return fmt.Sprint(time.Now()) }
		expect(t, attempts(t, &g, 10*time.Minute, token), 0, 1, 30, 31, 330, 331)
	})
}
