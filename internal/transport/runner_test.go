package transport_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/transport"
)

// fakeClient answers each command with the next error from a channel.
type fakeClient struct {
	redis.UniversalClient
	asked  chan context.Context
	answer chan error
}

func newFakeClient() fakeClient {
	return fakeClient{asked: make(chan context.Context, 2*maxAbandoned), answer: make(chan error)}
}

func (d fakeClient) Process(ctx context.Context, cmd redis.Cmder) error {
	d.asked <- ctx
	err := <-d.answer
	cmd.SetErr(err)
	return err
}

// TestDo_CallOutlivesCaller checks that a call that was handed to the client continues until its budget ends,
// even if the caller's context ends first.
func TestDo_CallOutlivesCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := newFakeClient()
		r := transport.NewRunner(client, time.Second)
		type mark struct{}
		ctx, cancel := context.WithCancel(context.WithValue(background, mark{}, "a value"))
		c := start(ctx, r, transport.NewCommand(ctx, "ping"))
		given := <-client.asked
		if v := given.Value(mark{}); v != "a value" {
			t.Errorf("the call's context has the value %v", v)
		}
		cancel()
		checkCanceled(t, c.wait(t), context.Canceled)
		deadline, bounded := given.Deadline()
		if err := given.Err(); err != nil || !bounded || time.Until(deadline) != time.Second {
			t.Errorf("the call's context: %v, ends %v", err, deadline)
		}
		if v := given.Value(mark{}); v != nil {
			t.Errorf("after the caller left, the call's context has the value %v", v)
		}
		client.answer <- nil
		if left := r.Close(time.Hour); left != 0 {
			t.Errorf("Close left %d calls", left)
		}
	})
}

// TestBudget_TimeoutIsNotAttributedToCaller checks that a call whose own context expires first, however
// narrowly, reports an exceeded budget rather than a canceled caller.
func TestBudget_TimeoutIsNotAttributedToCaller(t *testing.T) {
	client := newFakeClient()
	r := newRunner(t, client, ample)
	c := start(background, r, transport.NewCommand(background, "ping"))
	client.answer <- fmt.Errorf("dial: %w", context.DeadlineExceeded)
	err := c.wait(t)
	checkClass(t, err, transport.Timeout)
	if errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("%v looks like the end of the caller's context", err)
	}
}

// Fake time makes the durations exact.
func TestBudget_DoAndCloseEndOnTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := newFakeClient()
		r := transport.NewRunner(client, time.Second)
		began := time.Now()
		checkClass(t, r.Do(background, transport.NewCommand(background, "ping")), transport.Timeout)
		within(t, "Do returned", time.Since(began), time.Second, time.Second)

		ctx, cancel := context.WithTimeout(background, 999*time.Millisecond)
		defer cancel()
		began = time.Now()
		checkCanceled(t, r.Do(ctx, transport.NewCommand(ctx, "ping")), context.DeadlineExceeded)
		within(t, "Do returned", time.Since(began), 999*time.Millisecond, 999*time.Millisecond)

		running := start(background, r, transport.NewCommand(background, "ping"))
		synctest.Wait()
		if n := r.Abandoned(); n != 2 {
			t.Errorf("%d calls are stuck, want 2: the third is still within its budget", n)
		}
		began = time.Now()
		if left := r.Close(time.Millisecond); left != 3 {
			t.Errorf("Close left %d calls, want 3", left)
		}
		within(t, "Close returned", time.Since(began), time.Millisecond, time.Millisecond)
		err := r.Do(background, transport.NewCommand(background, "ping"))
		checkClass(t, err, transport.Closed)

		closed := make(chan int, 1)
		go func() { closed <- r.Close(time.Hour) }()
		for n := 3; n > 0; n-- {
			synctest.Wait()
			select {
			case left := <-closed:
				t.Fatalf("Close returned %d while %d calls are running", left, n)
			default:
			}
			client.answer <- nil
		}
		if left := <-closed; left != 0 {
			t.Errorf("Close left %d calls", left)
		}
		within(t, "Close returned", time.Since(began), time.Millisecond, time.Millisecond)
		if err := running.wait(t); err != nil {
			t.Errorf("a call that was running during Close returned %v, want its reply", err)
		}
		if n := r.Abandoned(); n != 0 {
			t.Errorf("%d calls are stuck after all were answered", n)
		}
	})
}

// maxAbandoned is the runner's limit of stuck calls.
const maxAbandoned = 256

func TestDo_LimitsStuckCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := newFakeClient()
		r := transport.NewRunner(client, time.Second)
		calls := make([]*call, maxAbandoned)
		for i := range calls {
			calls[i] = start(background, r, transport.NewCommand(background, "ping"))
		}
		for _, c := range calls {
			checkClass(t, c.wait(t), transport.Timeout)
		}
		if n := r.Abandoned(); n != maxAbandoned {
			t.Fatalf("%d calls are stuck, want %d", n, maxAbandoned)
		}

		began := time.Now()
		var err error
		sent := trips(r, func() { err = r.Do(background, transport.NewCommand(background, "ping")) })
		checkClass(t, err, transport.Timeout)
		within(t, "a further call was rejected", time.Since(began), 0, 0)
		if sent != 0 || r.Abandoned() != maxAbandoned {
			t.Errorf("a further call made %d round trips; %d are stuck", sent, r.Abandoned())
		}

		client.answer <- nil
		synctest.Wait()
		more := start(background, r, transport.NewCommand(background, "ping"))
		for range maxAbandoned {
			client.answer <- nil
		}
		if err := more.wait(t); err != nil {
			t.Errorf("after one was answered: %v, want a reply", err)
		}
		if left := r.Close(time.Hour); left != 0 || r.Abandoned() != 0 {
			t.Errorf("Close left %d, %d are stuck", left, r.Abandoned())
		}
	})
}
