package suite

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Patience bounds waits for expected events. Budgets that are not under test use it too, so that a busy
// machine does not look like a failing Redis.
const Patience = 15 * time.Second

// Answer is the result of a background call.
type Answer[V any] struct {
	Value V
	Err   error
}

func (a Answer[V]) String() string { return fmt.Sprintf("%+v, %v", a.Value, a.Err) }

func (a Answer[V]) Must(t testing.TB, want V) {
	t.Helper()
	if any(a.Value) != any(want) || a.Err != nil {
		t.Errorf("a Get returned %v, want %v", a, want)
	}
}

// OneOf checks that the call succeeded with one of the values.
func (a Answer[V]) OneOf(t testing.TB, values ...V) {
	t.Helper()
	if a.Err != nil || !slices.ContainsFunc(values, func(v V) bool { return any(v) == any(a.Value) }) {
		t.Errorf("a Get returned %v, want one of %v", a, values)
	}
}

// Start calls f in the background.
func Start[V any](f func() (V, error)) <-chan Answer[V] {
	out := make(chan Answer[V], 1)
	go func() {
		v, err := f()
		out <- Answer[V]{v, err}
	}()
	return out
}

// Receive returns the next value from a channel, or fails the test after a timeout.
func Receive[T any](t testing.TB, what string, from <-chan T) T {
	t.Helper()
	select {
	case v := <-from:
		return v
	case <-time.After(Patience):
		failWithStacks(t, what)
		panic("not reached")
	}
}

// failWithStacks fails a test that timed out, and prints all goroutines.
func failWithStacks(t testing.TB, what string) {
	t.Helper()
	stacks := make([]byte, 1<<20)
	t.Fatalf("not within %v: %s\n%s", Patience, what, stacks[:runtime.Stack(stacks, true)])
}

// Eventually is [redistest.Eventually] with a goroutine dump on timeout.
func Eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	if !redistest.Within(Patience, ok) {
		failWithStacks(t, what)
	}
}

// Gate blocks a goroutine until the test opens it.
type Gate struct {
	Reached, Opened chan struct{}
	Open            func() // idempotent
}

func NewGate(t testing.TB) *Gate {
	g := &Gate{Reached: make(chan struct{}), Opened: make(chan struct{})}
	g.Open = sync.OnceFunc(func() { close(g.Opened) })
	t.Cleanup(g.Open)
	return g
}

// Await waits until a goroutine has reached the gate.
func (g *Gate) Await(t testing.TB, what string) {
	t.Helper()
	Receive(t, what, g.Reached)
}

// Pass blocks until the gate opens.
func (g *Gate) Pass(ctx context.Context) error {
	close(g.Reached)
	select {
	case <-g.Opened:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Together runs the calls concurrently, and requires them to end long before LoadTimeout.
func Together(t *testing.T, calls ...func()) {
	t.Helper()
	began := time.Now()
	var all sync.WaitGroup
	for _, call := range calls {
		all.Go(call)
	}
	all.Wait()
	if took := time.Since(began); took > 100*time.Millisecond {
		t.Errorf("the calls took %v", took)
	}
}

// Retries counts the retry goroutines.
func Retries() (n int) {
	stacks := make([]byte, 4<<20)
	for stack := range strings.SplitSeq(string(stacks[:runtime.Stack(stacks, true)]), "\n\n") {
		if strings.Contains(stack, "(*Queue).retryLoop(") {
			n++
		}
	}
	return n
}

// AwaitRetries waits for the given number of retry goroutines.
func AwaitRetries(t testing.TB, want int) {
	t.Helper()
	Eventually(t, fmt.Sprintf("%d retry goroutines", want), func() bool { return Retries() == want })
}
