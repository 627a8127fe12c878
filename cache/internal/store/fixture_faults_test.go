package store

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/bushook"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/hook"
	"github.com/go-nearside/nearside/internal/transport"
	"github.com/go-nearside/nearside/invalidation"
)

// The replies with which tests make commands fail.
var (
	errReply  error = transport.ScriptError("ERR injected")
	errDenied error = transport.ScriptError("NOPERM injected")
)

// faults is a go-redis hook that records commands, and fails those that a test selects without sending them.
type faults struct {
	mu      sync.Mutex // guards the fields
	decide  func(command string) error
	sent    []string // the names of the commands
	counted []string // the labels of the errors
}

func (f *faults) DialHook(next redis.DialHook) redis.DialHook { return next }

func (f *faults) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		defer f.record(cmd)
		if f.passes(cmd) {
			cmd.SetErr(next(ctx, cmd))
		}
		return cmd.Err()
	}
}

func (f *faults) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		defer f.record(cmds...)
		passed := slices.DeleteFunc(slices.Clone(cmds), func(cmd redis.Cmder) bool { return !f.passes(cmd) })
		if len(passed) == 0 {
			return cmds[0].Err()
		}
		return next(ctx, passed)
	}
}

// record omits what depends on earlier tests or on the connection pool: the calls of scripts that Redis had yet to
// load, handshakes, and TIME, with which the transport tests its connections. It also omits an attempt that has timed out,
// because the transport repeats a direct read after a stall of 10 ms.
func (f *faults) record(cmds ...redis.Cmder) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, cmd := range cmds {
		if errors.Is(cmd.Err(), context.DeadlineExceeded) || errors.Is(cmd.Err(), os.ErrDeadlineExceeded) {
			continue
		}
		switch cmd.Name() {
		case "get", "mget", "set", "pttl", "publish", "unlink":
			f.sent = append(f.sent, cmd.Name())
		case "eval", "evalsha":
			if !redis.HasErrorPrefix(cmd.Err(), "NOSCRIPT") {
				f.sent = append(f.sent, "script")
			}
		}
	}
}

// passes reports whether a command may be sent, and otherwise sets its error.
func (f *faults) passes(cmd redis.Cmder) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	exempt := slices.Contains([]string{"hello", "client", "eval"}, cmd.Name()) // EVAL follows an EVALSHA that has passed
	if f.decide == nil || exempt {
		return true
	}

	var words []string
	for _, arg := range cmd.Args() {
		if text, ok := arg.(*string); ok {
			arg = *text
		}
		words = append(words, fmt.Sprint(arg))
	}
	err := f.decide(strings.Join(words, " "))
	if err != nil {
		cmd.SetErr(err)
	}
	return err == nil
}

func (f *faults) set(decide func(command string) error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.decide = decide
}

// failWhen decides the errors of later commands by their words. Errors no longer fail the test.
func (t *testStore) failWhen(decide func(command string) error) {
	f := t.faults
	f.set(decide)
	t.redis.CountError = func(_ error, label string) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.counted = append(f.counted, label)
	}
}

// fail is failWhen for the commands that contain a text.
func (t *testStore) fail(containing string, err error) {
	t.failWhen(func(command string) error {
		if strings.Contains(command, containing) {
			return err
		}
		return nil
	})
}

// tolerate lets all commands pass, and counts their errors.
func (t *testStore) tolerate() { t.failWhen(nil) }

// disconnect makes every round trip fail.
func (t *testStore) disconnect() {
	t.tolerate()
	t.redis.Read.Close(time.Minute)
}

func (f *faults) take(list *[]string) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	all := strings.Join(*list, ", ")
	*list = nil
	return all
}

// commands returns the names of the commands since the last call.
func (t *testStore) commands() string { return t.faults.take(&t.faults.sent) }

// errors returns the labels of the errors since the last call.
func (t *testStore) errors() string { return t.faults.take(&t.faults.counted) }

// listen gives the store a bus. The result returns the messages since its last call, such as "keys a b" or "wake k".
func (t *testStore) listen() (messages func() string) {
	t.t.Helper()
	namespace := t.server.Prefix(t.t)
	open := func() *invalidation.Bus {
		bus, err := invalidation.Open(t.server.Client(t.t), invalidation.Config{Namespace: namespace, Heartbeat: time.Minute, Budget: time.Minute})
		if err != nil {
			t.t.Fatal(err)
		}
		t.t.Cleanup(func() { _ = bus.Close() })
		redistest.Eventually(t.t, "the bus is live", bus.Live)
		return bus
	}
	t.redis.Bus = hook.Of(open())
	t.Waits = true

	received := make(chan string, 1000)
	record := func(kind string) func([]string) {
		return func(keys []string) { received <- strings.Join(append([]string{kind}, keys...), " ") }
	}
	subscriber := open()
	subscriber.Subscribe(t.Name, invalidation.Handler{Inline: true, Keys: record("keys"), All: func() { received <- "all" }})
	hook.Of(subscriber).Subscribe(t.Name, bushook.Handler{Inline: true, Wake: record("wake")})
	subscriber.Subscribe(TagsName, invalidation.Handler{Inline: true, Keys: record("tags")})

	return func() string {
		end := t.redis.Bus.PrepareWake(t.Name, "(end)")
		t.server.Admin().Publish(t.t.Context(), end.Channel, end.Payload)
		var all []string
		for message := range received {
			if message == "wake (end)" {
				break
			}
			all = append(all, message)
		}
		return strings.Join(all, ", ")
	}
}

// newPrivateStore returns a store on its own server, whose errors do not fail the test.
func newPrivateStore(t *testing.T) *testStore {
	s := newTestStoreOn(t, redistest.Start(t), nil)
	s.tolerate()
	return s
}

// restrict adds rules to the ACL of a private server.
func (t *testStore) restrict(rules ...any) {
	t.t.Helper()
	if err := t.server.Admin().Do(t.t.Context(), append([]any{"acl", "setuser", "default"}, rules...)...).Err(); err != nil {
		t.t.Fatal(err)
	}
}

// exhaustMemory makes a private server refuse new data.
func (t *testStore) exhaustMemory() { t.server.Config(t.t, "maxmemory", "1") }
