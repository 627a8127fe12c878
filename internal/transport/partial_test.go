package transport_test

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/transport"
)

// A context without cancellation runs the round trip in the caller's goroutine, so the queue's timer
// cannot end the call before the pipeline does.
func TestDo_PartlyAnsweredPipelineIsATimeout(t *testing.T) {
	server, ctx := redistest.Start(t), context.Background()
	server.Admin().Set(ctx, "small", "value", 0)
	server.Admin().Set(ctx, "large", strings.Repeat("x", 2*transport.LargeBytes), 0)
	c := transport.New(server.Client(t), 500*time.Millisecond)
	defer c.Close(10 * time.Second)
	eventually(t, "a connection, without which no call is direct", func() bool { return c.Distance() > 0 })
	cmds := []*transport.Command{
		transport.NewCommand(ctx, "get", "small"), transport.NewCommand(ctx, "blpop", "never", 0), transport.NewCommand(ctx, "get", "large"),
	}
	if err := c.Do(ctx, cmds...); err != nil || cmds[0].Err() != nil {
		t.Fatal(err, cmds[0].Err())
	}
	for _, cmd := range cmds[1:] {
		if class := transport.Classify(cmd.Err()); class != transport.Timeout {
			t.Errorf("%s failed with %v (%v), want a timeout", cmd.Name(), cmd.Err(), class)
		}
	}
	if _, err := c.Get(ctx, "large"); err != transport.ErrTooLarge { // waits for the length query
		t.Errorf("reading the large value gave %v", err)
	}
}

// rejectMGET connects to fake servers that reply to MGET with an error, and to other commands with "v". They answer
// the first command of a pipeline at once, and each of the others after a delay.
func rejectMGET(rejection string, delay time.Duration) dialer {
	return fakeDialer(func(request []byte, reply func(string)) {
		if bytes.Contains(request, []byte("mget")) {
			reply("-" + rejection)
			return
		}
		for i := range bytes.Count(request, []byte("*")) {
			if i > 0 {
				time.Sleep(delay)
			}
			reply("$1\r\nv")
		}
	})
}

// A rejected MGET turns a direct read into a pipeline, which its short timeout can interrupt after some replies.
func TestDirect_PartlyAnsweredReadGetsItsBudget(t *testing.T) {
	const budget = 200 * time.Millisecond
	for name, rejection := range map[string]string{
		"several slots": "CROSSSLOT Keys in request don't hash to the same slot",
		"denied":        "NOPERM this user has no permissions to run the 'mget' command",
	} {
		t.Run(name, func(t *testing.T) {
			withDialer(t, rejectMGET(rejection, 30*time.Millisecond), budget, func(t *testing.T, c *transport.Client) {
				time.Sleep(budget) // lets the client connect
				reads := make([]transport.Read, 3)
				if err := c.GetMany(t.Context(), []string{"a", "b", "c"}, 0, reads); err != nil {
					t.Fatal(err)
				}
				for i, read := range reads {
					if read != (transport.Read{Value: "v"}) {
						t.Errorf("key %d gave %q, %v", i, read.Value, read.Err)
					}
				}
			})
		})
	}
}
