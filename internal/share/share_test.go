package share_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/go-nearside/nearside/internal/share"
)

func TestCalls_LateCallersShareTheNextCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		calls := share.New[int]()
		ctx, stop := context.WithCancel(t.Context())
		finish := make(chan struct{})
		n := 0
		go calls.Serve(ctx, func(context.Context) (int, error) {
			<-finish
			n++
			return n, nil
		})

		got := make([]int, 4)
		var callers sync.WaitGroup
		for i := range got {
			callers.Go(func() { got[i], _ = calls.Do(t.Context()) })
			synctest.Wait()
		}
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := calls.Do(canceled); !errors.Is(err, context.Canceled) {
			t.Errorf("canceled: %v", err)
		}
		close(finish)
		callers.Wait()
		if !slices.Equal(got, []int{1, 2, 2, 2}) {
			t.Errorf("the callers got the calls %v", got)
		}

		stop()
		synctest.Wait()
		if _, err := calls.Do(t.Context()); !errors.Is(err, share.ErrStopped) {
			t.Errorf("stopped: %v", err)
		}
	})
}

func TestTurns_LateCallersShareTheNextCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var turns share.Turns
		var began, ended atomic.Int64
		finish := make(chan struct{})
		call := func() (waitedFor *atomic.Int64) {
			waitedFor = new(atomic.Int64)
			go func() {
				turns.Do(func() {
					began.Add(1)
					<-finish
					ended.Add(1)
				})
				waitedFor.Store(ended.Load())
			}()
			synctest.Wait()
			return waitedFor
		}
		endCall := func() {
			if running := began.Load() - ended.Load(); running != 1 {
				t.Errorf("%d calls are running", running)
			}
			finish <- struct{}{}
			synctest.Wait()
		}

		callers := []*atomic.Int64{call(), call(), call()}
		endCall()
		callers = append(callers, call())
		endCall()
		endCall()
		callers = append(callers, call())
		endCall()
		for i, want := range []int64{1, 2, 2, 3, 4} {
			if got := callers[i].Load(); got != want {
				t.Errorf("caller %d returned after call %d, want %d", i, got, want)
			}
		}
	})
}

func TestTurns_ContinueAfterAPanic(t *testing.T) {
	var turns share.Turns
	func() {
		defer func() { _ = recover() }()
		turns.Do(func() { panic("test") })
	}()
	called := false
	turns.Do(func() { called = true })
	if !called {
		t.Error("the next function was not called")
	}
}
