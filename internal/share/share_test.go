package share_test

import (
	"context"
	"errors"
	"slices"
	"sync"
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
