package transport_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/transport"
)

func TestMain(m *testing.M) { redistest.Run(m) }

const (
	// short is the budget of calls that are meant to time out.
	short = 60 * time.Millisecond

	// ample is the budget of other calls, so that a busy machine is not mistaken for a slow Redis.
	ample = 8 * time.Second

	// slack is the allowed delay on a busy machine. It is well below go-redis's default timeout of five
	// seconds, so a call that waits for that timeout is detected.
	slack = 2500 * time.Millisecond
)

var background = context.Background()

// wrapped hides a client's type, so that the transport cannot clone it with other timeouts.
type wrapped struct{ redis.UniversalClient }

// newRunner returns a runner whose calls must have finished when the test ends.
func newRunner(t testing.TB, rdb redis.UniversalClient, budget time.Duration) *transport.Runner {
	t.Helper()
	r := transport.NewRunner(rdb, budget)
	t.Cleanup(func() {
		if left := r.Close(ample); left != 0 {
			t.Errorf("%d calls are still running at the end of the test", left)
		}
	})
	return r
}

// through returns a proxy in front of the server, and an option that makes a client use it.
func through(t testing.TB, server *redistest.Server) (*redistest.Proxy, func(*redis.Options)) {
	t.Helper()
	proxy := redistest.NewProxy(t, server.Addr())
	return proxy, func(o *redis.Options) { o.Addr = proxy.Addr() }
}

// counter returns a script that increments its key. The name makes its source unique, so servers lack it at first.
func counter(name string) *transport.Script {
	return transport.NewScript(name, "-- "+name+"\nreturn redis.call('INCR', KEYS[1])")
}

// mustDo makes a call that must get replies, which may be errors.
func mustDo(t testing.TB, r *transport.Runner, commands ...*transport.Command) {
	t.Helper()
	if err := r.Do(background, commands...); err != nil {
		t.Fatalf("the call got no reply: %v", err)
	}
}

// doOne sends one command and returns its error or that of the round trip.
func doOne(r *transport.Runner, command *transport.Command) error {
	if err := r.Do(background, command); err != nil {
		return err
	}
	return command.Err()
}

// checkValues checks the values of keys on a server.
func checkValues(t testing.TB, server *redistest.Server, want string, keys ...string) {
	t.Helper()
	for _, key := range keys {
		if got, err := server.Admin().Get(background, key).Result(); got != want || err != nil {
			t.Errorf("%s holds %q, %v; want %q", key, got, err, want)
		}
	}
}

// within checks that a duration is in a range.
func within(t testing.TB, what string, took, least, most time.Duration) {
	t.Helper()
	if took < least || took > most {
		t.Errorf("%s after %v, want %v to %v", what, took, least, most)
	}
}

// eventually polls for a condition that has no signal.
func eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	if !redistest.Within(4*ample, ok) {
		t.Fatalf("timed out waiting for: %s", what)
	}
}

// awaitNoneStuck waits until all abandoned calls have returned.
func awaitNoneStuck(t testing.TB, r *transport.Runner) {
	t.Helper()
	eventually(t, "the end of all abandoned calls", func() bool { return r.Abandoned() == 0 })
}

// call is a Do that runs in another goroutine.
type call struct {
	commands []*transport.Command
	ended    chan error
}

func start(ctx context.Context, r *transport.Runner, commands ...*transport.Command) *call {
	c := &call{commands, make(chan error, 1)}
	go func() { c.ended <- r.Do(ctx, commands...) }()
	return c
}

func (c *call) wait(t testing.TB) error {
	t.Helper()
	select {
	case err := <-c.ended:
		return err
	case <-time.After(ample + slack):
		t.Fatal("Do did not return")
		return nil
	}
}

// checkClass checks the class of an error.
func checkClass(t testing.TB, err error, want transport.Class) {
	t.Helper()
	if got := transport.Classify(err); got != want {
		t.Errorf("%v has class %v, want %v", err, got, want)
	}
}

// shape is the number of commands in a call: one, or a pipeline.
type shape struct {
	name string
	n    int
}

var shapes = []shape{{"alone", 1}, {"pipeline", 3}}

// keys returns the keys that a shape uses.
func (s shape) keys(prefix string) []string {
	keys := make([]string, s.n)
	for i := range keys {
		keys[i] = fmt.Sprint(prefix, "k", i)
	}
	return keys
}

// calls returns a call of the script on each key.
func calls(script *transport.Script, keys []string) []*transport.Command {
	commands := make([]*transport.Command, len(keys))
	for i, key := range keys {
		commands[i] = script.Command(background, key)
	}
	return commands
}
