package group_test

import (
	"context"
	"runtime"
	"runtime/pprof"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/internal/group"
)

// goroutine returns the id of the calling goroutine.
func goroutine() string {
	b := make([]byte, 64)
	return strings.Fields(string(b[:runtime.Stack(b, false)]))[1]
}

func TestPool_ReusesGoroutines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := group.NewPool(2)
		var seen sync.Map
		run := func(n int) {
			for range n {
				p.Go(func() {
					seen.Store(goroutine(), true)
					time.Sleep(time.Second)
				})
			}
			p.Wait(time.Minute)
			synctest.Wait() // the retained goroutines are idle
		}
		count := func() (n int) {
			seen.Range(func(_, _ any) bool { n++; return true })
			return n
		}
		for range 10 {
			run(2)
		}
		if n := count(); n != 2 {
			t.Errorf("%d goroutines ran two functions at a time, want 2", n)
		}
		run(5)
		run(5)
		if n := count(); n != 2+3+3 {
			t.Errorf("%d goroutines, want 8: two are reused", n)
		}
		if left := p.Close(0); left != 0 {
			t.Errorf("%d are still running", left)
		}
		if p.Go(func() {}) || p.Close(0) != 0 {
			t.Error("a closed pool ran a function")
		}
	})
}

// TestPool_SurvivesMisbehavingFunctions checks that a function may exit its goroutine, outlive Close or set
// profiler labels.
func TestPool_SurvivesMisbehavingFunctions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := group.NewPool(1)
		p.Go(runtime.Goexit)
		if left := p.Wait(time.Minute); left != 0 {
			t.Errorf("%d are still running after Goexit", left)
		}
		p.Go(func() {
			pprof.SetGoroutineLabels(pprof.WithLabels(context.Background(), pprof.Labels("of", "another")))
		})
		synctest.Wait()
		var profile strings.Builder
		p.Go(func() { _ = pprof.Lookup("goroutine").WriteTo(&profile, 1) })
		synctest.Wait()
		if strings.Contains(profile.String(), "another") {
			t.Error("a function inherited the labels of the previous one")
		}
		p.Go(func() { time.Sleep(time.Hour) })
		if left := p.Close(time.Second); left != 1 {
			t.Errorf("%d are still running, want 1", left)
		}
		time.Sleep(time.Hour) // the goroutine must exit, or synctest reports a deadlock
	})
}

func TestPool_GoConcurrentWithClose(t *testing.T) {
	for range 200 {
		p := group.NewPool(4)
		var started, ran atomic.Int64
		var callers sync.WaitGroup
		for range 8 {
			callers.Go(func() {
				for p.Go(func() { ran.Add(1) }) {
					started.Add(1)
				}
			})
		}
		runtime.Gosched()
		left := p.Close(time.Minute)
		callers.Wait()
		if left != 0 || started.Load() != ran.Load() {
			t.Fatalf("%d started, %d ran, %d left", started.Load(), ran.Load(), left)
		}
	}
}
