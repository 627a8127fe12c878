package transport_test

import (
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
	if _, err := c.Get(ctx, "large"); err != transport.ErrTooLarge { // waits for the length probe
		t.Errorf("reading the large value gave %v", err)
	}
}
