package merge_test

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/merge"
	"github.com/go-nearside/nearside/internal/slot"
)

func TestMain(m *testing.M) { redistest.Run(m) }

const (
	window = 10 * time.Millisecond
	start  = time.Hour // on the server's clock
)

// bus is a channel with its buffer and one subscriber.
type bus struct {
	t               *testing.T
	server          *redistest.Server
	rdb             *redis.Client // runs the scripts
	channel, buffer string
	subscription    *redis.PubSub
}

func newBus(t *testing.T, server *redistest.Server, namespace string) *bus {
	b := &bus{t: t, server: server, rdb: server.Client(t), channel: namespace + ":b:{" + namespace + ":0}"}
	b.buffer = merge.Buffer(b.channel, "")
	b.subscription = server.Client(t).Subscribe(t.Context(), b.channel)
	t.Cleanup(func() { b.subscription.Close() })
	if _, err := b.subscription.Receive(t.Context()); err != nil {
		t.Fatal(err)
	}
	return b
}

func sharedBus(t *testing.T) *bus {
	return newBus(t, redistest.Shared(t), redistest.Shared(t).Prefix(t))
}

// publish calls the Lua function at a time, and returns its error text.
func (b *bus) publish(message string, window, at time.Duration) string {
	b.t.Helper()
	script := merge.Library.Link("return publish(ARGV[1], ARGV[2], ARGV[3] + 0)")
	why, err := b.rdb.Eval(b.t.Context(), script, nil, merge.Route(b.channel, b.buffer, window), message, at.Microseconds()).Text()
	if err != nil {
		b.t.Fatal(err)
	}
	return why
}

// mustHaveReceived checks the messages since its last call. The parts of a merged one are joined with "+".
func (b *bus) mustHaveReceived(want ...string) {
	b.t.Helper()
	b.server.Admin().Publish(b.t.Context(), b.channel, "end")
	var got []string
	for {
		m, err := b.subscription.ReceiveMessage(b.t.Context())
		if err != nil {
			b.t.Fatal(err)
		}
		if m.Payload == "end" {
			break
		}
		got = append(got, describe(m.Payload))
	}
	if !slices.Equal(got, want) {
		b.t.Errorf("received %.80q, want %.80q", got, want)
	}
}

func describe(payload string) string {
	if !strings.HasPrefix(payload, "\x9fNB1m") {
		return payload
	}
	var parts []string
	for rest := payload[29:]; rest != ""; {
		end := 4 + binary.BigEndian.Uint32([]byte(rest[:4]))
		parts = append(parts, rest[4:end])
		rest = rest[end:]
	}
	return "merged " + strings.Join(parts, "+")
}

func (b *bus) mustHaveNoBuffer() {
	b.t.Helper()
	if b.server.Admin().Exists(b.t.Context(), b.buffer).Val() != 0 {
		b.t.Error("the buffer is left")
	}
}

func TestPublish_MergesTheMessagesOfOneWindow(t *testing.T) {
	for _, suffix := range []string{"", " 12 34", "}\n{x}"} {
		server := redistest.Shared(t)
		b := newBus(t, server, server.Prefix(t)+suffix)
		b.publish("a", window, start)
		b.publish("", window, start+window/2)
		b.publish(strings.Repeat("c", 300), window, start+window-time.Microsecond)
		b.mustHaveReceived()

		b.publish("d", window, start+window)
		b.mustHaveReceived("merged a++" + strings.Repeat("c", 300) + "+d")
		b.mustHaveNoBuffer()
	}
}

func TestPublish_WithoutAWindowFollowsTheBuffer(t *testing.T) {
	b := sharedBus(t)
	b.publish("a", window, start)
	b.publish("b", 0, start)
	b.publish("c", 0, start)
	b.mustHaveReceived("merged a", "b", "c")
	b.mustHaveNoBuffer()
}

func TestPublish_DoesNotWaitForAClockThatWasSetBack(t *testing.T) {
	b := sharedBus(t)
	b.publish("a", window, start)
	b.publish("b", window, start-time.Minute)
	b.mustHaveReceived("merged a+b")
}

func TestPublish_LimitsTheSizeOfTheBuffer(t *testing.T) {
	b := sharedBus(t)
	large := strings.Repeat("x", 70_000)
	b.publish("a", window, start)
	b.publish(large, window, start)
	b.mustHaveReceived("merged a+" + large)
	b.mustHaveNoBuffer()
}

func TestPublish_BypassesAKeyOfAnotherType(t *testing.T) {
	b := sharedBus(t)
	b.rdb.LPush(t.Context(), b.buffer, "x")
	b.publish("a", window, start)
	b.mustHaveReceived("a")
}

func TestPublish_LosesNothingIfRedisRefusesACommand(t *testing.T) {
	server := redistest.Start(t)
	for denied, want := range map[string][]string{
		"getrange": {"b", "merged a+c"},
		"unlink":   {"b", "merged a+c"},
		"publish":  {"merged a+c"}, // the caller gets the error for its own message
	} {
		b := newBus(t, server, denied)
		server.Admin().Do(t.Context(), "acl", "setuser", denied, "on", ">x", "~*", "&*", "+@all", "-"+denied)
		b.publish("a", window, start)

		permitted := b.rdb
		b.rdb = server.Client(t, func(o *redis.Options) { o.Username, o.Password = denied, "x" })
		if why := b.publish("b", window, start+window); (why != "") != (denied == "publish") {
			t.Errorf("without %s: the error is %q", denied, why)
		}
		b.rdb = permitted
		b.publish("c", window, start+window)
		b.mustHaveReceived(want...)
	}
}

func TestPublish_KeepsTheOrderOnAFullServer(t *testing.T) {
	b := newBus(t, redistest.Start(t), "full")
	b.publish("a", window, start)
	b.server.Config(t, "maxmemory", "1")
	b.publish("b", window, start)
	b.mustHaveReceived("merged a", "b")
}

func TestBuffer_IsInTheSlotOfItsTag(t *testing.T) {
	const channel = "shop:b:{shop:0}"
	for _, n := range []int{0, 5461, slot.Count - 1} {
		if key := merge.Buffer(channel, slot.Tag(n)); slot.Of(key) != n || key != fmt.Sprintf("shop:b:{%s}:merged", slot.Tag(n)) {
			t.Errorf("%s is in slot %d, want %d", key, slot.Of(key), n)
		}
	}
	if key := merge.Buffer(channel, ""); slot.Of(key) != slot.Of(channel) {
		t.Errorf("%s is not in the slot of its channel", key)
	}
}
