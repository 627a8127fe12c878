package invalidation_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation"
)

// TestHandler_BlockingDoesNotDelayOthers checks that a blocked handler delays neither other handlers nor the
// detection of silence, and delays Close only briefly. Each handler has its own queue and gets a gap if that
// queue overflows.
func TestHandler_BlockingDoesNotDelayOthers(t *testing.T) {
	server := redistest.Start(t)
	proxy := redistest.NewProxy(t, server.Addr())
	bus := openBusWithSilence(t, server.Client(t, func(o *redis.Options) { o.Addr = proxy.Addr() }), "c40", time.Second)
	other := openBus(t, server.Client(t), "c40")
	l := listen(t, bus, "user")
	blocked, release := make(chan struct{}), make(chan struct{})
	defer close(release)
	bus.Subscribe("order", invalidation.Handler{Keys: func([]string) {
		close(blocked)
		<-release
	}})
	live := func(_, _ []string) bool { return bus.Live() && other.Live() }
	l.await(t, "two live buses", live)
	for name, key := range map[string]string{"order": "1", "user": "2"} {
		if err := other.Publish(t.Context(), name, key); err != nil {
			t.Fatal(err)
		}
	}
	<-blocked
	l.await(t, "a message while another handler blocks", func(keys, _ []string) bool { return slices.Contains(keys, "2") })
	proxy.BlackHole()
	l.await(t, "a gap while another handler blocks", func(_, gaps []string) bool {
		return !bus.Live() && slices.Contains(gaps, invalidation.CauseSilence)
	})
	proxy.Heal()
	l.await(t, "a live bus again", live)
}

// TestHandler_OverflowCausesOwnGap checks that only the handler that falls behind gets a gap, and that it
// receives later messages.
func TestHandler_OverflowCausesOwnGap(t *testing.T) {
	server := redistest.Shared(t)
	namespace := server.Prefix(t)
	bus, other := openBus(t, server.Client(t), namespace), openBus(t, server.Client(t), namespace)
	l := listen(t, bus, "order")
	begun, release, gaps := make(chan struct{}, 1), make(chan struct{}), make(chan string, 10)
	received := make(chan []string, 2048)
	bus.Subscribe("user", invalidation.Handler{
		Keys: func(keys []string) {
			select {
			case begun <- struct{}{}:
				<-release
			default:
				received <- keys
			}
		},
		Gap: func(cause string) { gaps <- cause },
	})
	l.await(t, "two live buses", func(_, _ []string) bool { return bus.Live() && other.Live() })
	before := bus.Health().Received
	const many = 1100 // more than a handler's queue holds
	for i := range many {
		if err := other.Publish(t.Context(), "user", fmt.Sprint(i)); err != nil {
			t.Fatal(err)
		}
	}
	l.await(t, "all messages", func(_, _ []string) bool { return bus.Health().Received >= before+many })
	close(release)
	for cause := ""; cause != invalidation.CauseSlow; {
		select {
		case cause = <-gaps:
		case <-time.After(15 * time.Second):
			t.Fatal("no gap")
		}
	}
	if n := bus.Health().Gaps[invalidation.CauseSlow]; n != 1 {
		t.Errorf("%d gaps of a slow handler were counted, want 1", n)
	}
	if err := other.Publish(t.Context(), "user", "last"); err != nil {
		t.Fatal(err)
	}
	for keys := []string(nil); !slices.Equal(keys, []string{"last"}); {
		select {
		case keys = <-received:
		case <-time.After(15 * time.Second):
			t.Fatal("the last message was not received")
		}
	}
	if slices.Contains(l.gaps, invalidation.CauseSlow) {
		t.Error("another handler has that gap too")
	}
}

// TestHandler_MayPanicOrCallBus checks that a panic causes a gap for that handler only, and that calling the
// bus from a handler does not deadlock.
func TestHandler_MayPanicOrCallBus(t *testing.T) {
	server := redistest.Shared(t)
	namespace := server.Prefix(t)
	bus, other := openBus(t, server.Client(t), namespace), openBus(t, server.Client(t), namespace)
	l, answers := listen(t, bus, "order"), listen(t, other, "answer")
	gaps, published := make(chan string, 10), make(chan error, 1)
	bus.Subscribe("user", invalidation.Handler{
		Keys: func(keys []string) {
			if keys[0] == "panic" {
				panic("a bug in the handler")
			}
			bus.Subscribe("more", invalidation.Handler{})()
			published <- bus.Publish(t.Context(), "answer", keys...)
		},
		Gap: func(cause string) { gaps <- cause },
	})
	l.await(t, "two live buses", func(_, _ []string) bool { return bus.Live() && other.Live() })
	for _, key := range []string{"panic", "k"} {
		if err := other.Publish(t.Context(), "user", key); err != nil {
			t.Fatal(err)
		}
	}
	answers.await(t, "the answer of the handler", func(keys, _ []string) bool { return slices.Contains(keys, "k") })
	if err := <-published; err != nil { // Redis notifies subscribers before it replies to the publisher
		t.Error(err)
	}
	for cause := ""; cause != invalidation.CausePanic; {
		select {
		case cause = <-gaps:
		case <-time.After(15 * time.Second):
			t.Fatal("no gap")
		}
	}
}
