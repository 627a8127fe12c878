package subscribe_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/subscribe"
	"github.com/go-nearside/nearside/internal/transport"
)

func TestMain(m *testing.M) { redistest.Run(m) }

// start starts a subscription that is closed with the test. lost receives the cause of each dropped connection.
func start(t *testing.T, rdb *redis.Client, silence time.Duration, live func()) (l *subscribe.Loop, lost chan string) {
	t.Helper()
	lost = make(chan string, 10_000)
	l = subscribe.Start(transport.TopologyOf(rdb), subscribe.Config{
		Channels: []string{redistest.Shared(t).Prefix(t)}, Silence: silence,
		Live: live, Lost: func(cause string, _ error) { lost <- cause }, Message: func(string, string) {},
	})
	t.Cleanup(func() {
		if left := l.Close(10 * time.Second); left > 0 {
			t.Errorf("%d goroutines are still running", left)
		}
	})
	return l, lost
}

// TestHeartbeat_CountsFromSendTime checks that delayed heartbeats do not postpone the silence timeout.
func TestHeartbeat_CountsFromSendTime(t *testing.T) {
	live := make(chan struct{}, 100)
	l, lost := start(t, redistest.Shared(t).Client(t), 400*time.Millisecond, func() { live <- struct{}{} })
	<-live
	often := time.NewTicker(10 * time.Millisecond)
	defer often.Stop()
	deadline := time.After(15 * time.Second)
	for {
		select {
		case cause := <-lost:
			if cause != subscribe.CauseSilence {
				t.Errorf("the connection was dropped with cause %s", cause)
			}
			return
		case <-often.C:
			l.Beat(time.Now().Add(-time.Minute))
		case <-deadline:
			t.Fatal("heartbeats sent a minute ago kept the connection alive")
		}
	}
}

// TestReconnect_BacksOffWithoutHeartbeat checks that the loop backs off when connections are repeatedly
// confirmed and then break before any heartbeat.
func TestReconnect_BacksOffWithoutHeartbeat(t *testing.T) {
	proxy := redistest.NewProxy(t, redistest.Shared(t).Addr())
	var lives atomic.Int64
	began := time.Now()
	_, lost := start(t, redistest.Shared(t).Client(t, func(o *redis.Options) { o.Addr = proxy.Addr() }), 10*time.Second, func() {
		lives.Add(1)
		go proxy.Cut()
	})
	for range 6 {
		select {
		case <-lost:
		case <-time.After(15 * time.Second):
			t.Fatalf("no further connection after %d", lives.Load())
		}
	}
	// The delays between six connections are 20, 40, 80, 160 and 320 ms.
	if took := time.Since(began); took < 500*time.Millisecond {
		t.Errorf("six connections within %v", took)
	}
}
