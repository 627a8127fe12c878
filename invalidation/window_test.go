package invalidation

import (
	"testing"
	"time"
)

const ms = time.Millisecond

// pacerAfter returns a pacer that has seen a rate of messages until the time end.
func pacerAfter(heartbeat time.Duration, fleet, perSecond int, end time.Duration) *pacer {
	p := newPacer(heartbeat)
	p.fleet.Store(int64(fleet))
	for now := time.Duration(0); now <= end; now += time.Second / time.Duration(perSecond) {
		p.observe(1, now)
	}
	return p
}

func TestPacer_MergesOnlyInLargeAndBusyFleets(t *testing.T) {
	for _, test := range []struct {
		heartbeat                 time.Duration
		fleet, perSecond, buffers int
		want                      time.Duration
	}{
		{500 * ms, 19, 100_000, 1, 0},
		{500 * ms, 20, 400, 1, 0},
		{500 * ms, 20, 1000, 1, 4 * ms},
		{500 * ms, 100, 80, 1, 0},
		{500 * ms, 100, 200, 1, 20 * ms},
		{500 * ms, 50, 1000, 3, 30 * ms},
		{500 * ms, 1000, 25, 1, 0},
		{500 * ms, 1000, 100, 1, 50 * ms},
		{time.Minute, 10_000, 100, 3, 50 * ms},
		{100 * ms, 1000, 1000, 1, 10 * ms},
	} {
		const end = 10 * time.Second
		window, buffered := pacerAfter(test.heartbeat, test.fleet, test.perSecond, end).window(test.buffers, end)
		if window != test.want || buffered != (test.want > 0) {
			t.Errorf("%+v: a window of %v, buffered: %v", test, window, buffered)
		}
	}
}

func TestPacer_StartsWithinAFewMessagesOfABurst(t *testing.T) {
	p := newPacer(500 * ms)
	p.fleet.Store(1000)
	for messages := 1; messages <= 11; messages++ {
		p.observe(1, time.Hour)
		if window, _ := p.window(1, time.Hour); (window > 0) != (messages == 11) {
			t.Errorf("a window of %v after %d messages", window, messages)
		}
	}
}

func TestPacer_KeepsTheOrderAfterMerging(t *testing.T) {
	const heartbeat, end = 500 * ms, time.Second
	p := pacerAfter(heartbeat, 100, 1000, end)
	if window, buffered := p.window(1, end+busyDelay+heartbeat); window != 0 || !buffered {
		t.Errorf("soon after the traffic: a window of %v, buffered: %v", window, buffered)
	}
	if _, buffered := p.window(1, end+busyDelay+2*heartbeat); buffered {
		t.Error("a quiet channel still uses the buffer")
	}

	p.fleet.Store(0) // the ACL no longer allows merging
	if window, buffered := p.window(1, end); window != 0 || !buffered {
		t.Errorf("without the permission: a window of %v, buffered: %v", window, buffered)
	}
}
