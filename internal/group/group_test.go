package group_test

import (
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/go-nearside/nearside/internal/group"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// checkElapsed checks a duration, which is exact in fake time.
func checkElapsed(t *testing.T, what string, began time.Time, want time.Duration) {
	t.Helper()
	if took := time.Since(began); took != want {
		t.Errorf("%s after %v, want %v", what, took, want)
	}
}

func TestGroup_WaitEndsWithLastGoroutine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g group.Group
		began := time.Now()
		if left := g.Wait(time.Hour); left != 0 {
			t.Errorf("an empty group has %d left", left)
		}
		checkElapsed(t, "Wait returned", began, 0)
		for _, d := range []time.Duration{3, 1, 2} {
			if !g.Go(func() { <-time.After(d * time.Second) }) {
				t.Error("an open group rejected a goroutine")
			}
		}
		if left := g.Wait(1500 * time.Millisecond); left != 2 {
			t.Errorf("%d are still running, want 2", left)
		}
		checkElapsed(t, "Wait returned", began, 1500*time.Millisecond)
		var both sync.WaitGroup
		for range 2 {
			both.Go(func() {
				if left := g.Wait(time.Hour); left != 0 {
					t.Errorf("%d are still running, want 0", left)
				}
				checkElapsed(t, "Wait returned", began, 3*time.Second)
			})
		}
		both.Wait()
		if !g.Go(func() {}) {
			t.Error("Wait has closed the group")
		}
		g.Wait(time.Hour)
	})
}

func TestGroup_CloseIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g group.Group
		began := time.Now()
		end := make(chan struct{})
		g.Go(func() { <-end })
		g.Go(func() { <-end })
		for i := range 2 { // it may be called again
			if left := g.Close(time.Second); left != 2 {
				t.Errorf("Close left %d, want 2", left)
			}
			checkElapsed(t, "Close returned", began, time.Duration(i+1)*time.Second)
		}
		for _, d := range []time.Duration{0, -1} {
			if left := g.Close(d); left != 2 {
				t.Errorf("Close(%d) left %d, want 2", d, left)
			}
		}
		checkElapsed(t, "Close returned", began, 2*time.Second)
		close(end)
		if left := g.Close(time.Hour); left != 0 {
			t.Errorf("Close left %d, want 0", left)
		}
		checkElapsed(t, "Close returned", began, 2*time.Second)
	})
}

func TestGroup_RejectsWorkAfterClose(t *testing.T) {
	var g group.Group
	if left := g.Close(0); left != 0 {
		t.Errorf("an empty group has %d left", left)
	}
	if g.Go(func() { t.Error("a rejected function ran") }) {
		t.Error("a closed group accepted a goroutine")
	}
	if g.Enter() {
		t.Error("a closed group was entered")
	}
	if left := g.Close(0); left != 0 {
		t.Errorf("%d rejected goroutines are counted as running", left)
	}
}

// Close might never return if a closing group accepted new goroutines.
func TestGroup_RejectsWorkDuringClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g group.Group
		end := make(chan struct{})
		g.Go(func() {
			<-end
			if g.Go(func() {}) || g.Enter() {
				t.Error("a closing group accepted a goroutine")
			}
		})
		closed := make(chan int)
		go func() { closed <- g.Close(time.Hour) }()
		synctest.Wait()
		select {
		case left := <-closed:
			t.Fatalf("Close did not wait, and left %d", left)
		default:
		}
		close(end)
		if left := <-closed; left != 0 {
			t.Errorf("Close left %d", left)
		}
	})
}

// Close from a member waits for the others, and counts the caller as still running.
func TestGroup_CloseFromMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g group.Group
		began := time.Now()
		g.Go(func() {
			if left := g.Close(time.Second); left != 1 {
				t.Errorf("Close from inside left %d, want 1", left)
			}
			checkElapsed(t, "Close returned inside", began, time.Second)
		})
		g.Go(func() { <-time.After(time.Millisecond) })
		synctest.Wait()
		if left := g.Close(time.Hour); left != 0 {
			t.Errorf("Close left %d", left)
		}
		checkElapsed(t, "Close returned", began, time.Second)
	})
}

func TestGroup_EnterCountsCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g group.Group
		for range 2 {
			if !g.Enter() {
				t.Fatal("an open group cannot be entered")
			}
		}
		g.Leave()
		if left := g.Wait(time.Second); left != 1 {
			t.Errorf("%d are still running, want 1", left)
		}
		time.AfterFunc(time.Second, g.Leave)
		began := time.Now()
		if left := g.Close(time.Hour); left != 0 {
			t.Errorf("%d are still running, want 0", left)
		}
		checkElapsed(t, "Close returned", began, time.Second)
	})
}

func TestGroup_GoexitLeavesGroup(t *testing.T) {
	var g group.Group
	g.Go(runtime.Goexit)
	if left := g.Close(time.Minute); left != 0 {
		t.Errorf("%d are still running", left)
	}
}

// TestGroup_GoConcurrentWithClose checks that every function that Go accepts has run exactly once when Close
// returns.
func TestGroup_GoConcurrentWithClose(t *testing.T) {
	const rounds, callers = 300, 8
	for round := range rounds {
		var g group.Group
		var accepted, ran atomic.Int64
		var callersDone sync.WaitGroup
		begin := make(chan struct{})
		work := func() {
			if round%2 == 0 {
				runtime.Gosched()
			}
			ran.Add(1)
		}
		for range callers {
			callersDone.Go(func() {
				<-begin
				for i := range 50 {
					if i%3 > 0 {
						if !g.Go(work) {
							return
						}
					} else {
						if !g.Enter() {
							return
						}
						work()
						g.Leave()
					}
					accepted.Add(1)
					if i%10 == 0 {
						g.Wait(time.Duration(rand.IntN(50)) * time.Microsecond)
					}
				}
			})
		}
		var closers sync.WaitGroup
		for range 2 {
			closers.Go(func() {
				<-begin
				for range rand.IntN(2000) {
					runtime.Gosched()
				}
				if left := g.Close(time.Minute); left != 0 {
					t.Errorf("Close left %d", left)
				}
				if g.Go(func() { t.Error("ran after Close") }) {
					t.Error("Go succeeded after Close")
				}
			})
		}
		close(begin)
		closers.Wait()
		ended := ran.Load()
		callersDone.Wait()
		// Callers increment accepted after Go returns, so it is only final now.
		if ran.Load() != ended || accepted.Load() != ended {
			t.Fatalf("round %d: %d were accepted, %d had run when Close returned, %d in the end", round, accepted.Load(), ended, ran.Load())
		}
	}
}
