//lint:file-ignore SA1019 the deprecated names must keep working

package invalidation_test

import (
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation"
)

func TestOutgoing_ReachesTheDeprecatedHandlers(t *testing.T) {
	server := redistest.Shared(t)
	namespace := server.Prefix(t)
	publisher, subscriber := openBus(t, server.Client(t), namespace), openBus(t, server.Client(t), namespace)
	redistest.Eventually(t, "the subscription", subscriber.Live)
	calls := make(chan string, 10)
	subscriber.Subscribe("user", invalidation.Handler{
		Detailed: func(keys []string, detail uint64) { calls <- fmt.Sprint("Detailed", keys, detail) },
		Keys:     func(keys []string) { calls <- fmt.Sprint("Keys", keys) },
		All:      func() { calls <- "All" },
		Wake:     func(keys []string) { calls <- fmt.Sprint("Wake", keys) },
	})

	const lastByteOfDetail = 28
	detailed := publisher.Prepare("user", "a", "b")
	detailed.Payload = detailed.Payload[:lastByteOfDetail] + "\x07" + detailed.Payload[lastByteOfDetail+1:]
	for _, test := range []struct { // in the order of their sequence numbers
		message invalidation.Outgoing
		want    string
	}{
		{detailed, "Detailed[a b] 7"},
		{publisher.PrepareAll("user"), "Detailed[] 0"},
		{publisher.Prepare("user"), "Keys[]"},
		{publisher.PrepareWake("user", "c"), "Wake[c]"},
	} {
		m := test.message
		if err := server.Admin().Publish(t.Context(), m.Route("", 1), m.Payload).Err(); err != nil {
			t.Fatal(err)
		}
		m.Done()
		if got := <-calls; got != test.want {
			t.Errorf("got %s, want %s", got, test.want)
		}
	}
}

func TestOutgoing_CausesAGapIfItIsDoneButUnpublished(t *testing.T) {
	server := redistest.Shared(t)
	namespace := server.Prefix(t)
	publisher, subscriber := openBus(t, server.Client(t), namespace), openBus(t, server.Client(t), namespace)
	l := listen(t, subscriber, "user")
	redistest.Eventually(t, "the subscription", subscriber.Live)
	missing := func() uint64 { return subscriber.Health().Gaps[invalidation.CauseMissing] }

	// A subscriber excuses the messages that may have preceded it, so the first ones can be lost without a gap.
	l.await(t, "a gap", func(_, _ []string) bool {
		publisher.Prepare("user", "lost").Done()
		return missing() > 0
	})
}

func TestConfig_ServerTimeReceivesTheHeartbeats(t *testing.T) {
	server := redistest.Shared(t)
	offsets := make(chan time.Duration, 1)
	bus, err := invalidation.Open(server.Client(t), invalidation.Config{
		Namespace: server.Prefix(t), Heartbeat: 30 * time.Millisecond, Logger: slog.New(slog.DiscardHandler),
		ServerTime: func(server, sent, _ time.Time) {
			select {
			case offsets <- server.Sub(sent):
			default:
			}
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer bus.Close()
	if offset := <-offsets; offset.Abs() > time.Minute {
		t.Errorf("the server's clock is %v ahead", offset)
	}
}
