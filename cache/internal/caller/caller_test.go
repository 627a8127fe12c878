package caller

import (
	"context"
	"runtime/pprof"
	"strings"
	"sync"
	"testing"
)

func inGoroutine(f func()) {
	var done sync.WaitGroup
	done.Go(f)
	done.Wait()
}

func TestRun_GivesItsRoleToItsContextAndItsGoroutinesUntilItReturns(t *testing.T) {
	Enable()
	none := context.Background()
	for role, want := range map[Role]struct{ withoutContext, afterwards Role }{
		Reader:  {Reader, 0},
		Tracker: {Loader, 0},
		Writer:  {Writer, Writer},
		Loader:  {Loader, Loader},
	} {
		var kept context.Context
		ended := make(chan struct{})
		var outliving sync.WaitGroup
		Run(none, role, func(ctx context.Context) {
			kept = ctx
			inGoroutine(func() {
				if with, without := Of(ctx).Roles(), Of(none).Roles(); with != role || without != want.withoutContext {
					t.Errorf("role %d: got %d with the context, and %d without", role, with, without)
				}
			})
			outliving.Go(func() {
				<-ended
				if got := Of(none).Roles(); got != 0 {
					t.Errorf("role %d: a goroutine still has %d", role, got)
				}
			})
		})
		close(ended)
		outliving.Wait()
		if got := Of(kept).Roles(); got != want.afterwards || Of(none).Roles() != 0 {
			t.Errorf("role %d: the context still has %d", role, got)
		}
	}
}

func TestRun_RemovesItsMarkAfterAPanic(t *testing.T) {
	Enable()
	defer func() {
		if recover() == nil || labels() != nil {
			t.Error("the goroutine is still marked")
		}
		for range marks.Range {
			t.Error("a mark is still registered")
		}
	}()
	Run(t.Context(), Reader, func(context.Context) { panic("handler") })
}

// The functions that mark a goroutine are not a documented interface.
func TestRun_LeavesTheProfilerLabelsIntact(t *testing.T) {
	Enable()
	labeled := func() int {
		var profile strings.Builder
		if err := pprof.Lookup("goroutine").WriteTo(&profile, 1); err != nil {
			t.Error(err)
		}
		return strings.Count(profile.String(), `labels: {"route":"/users"}`)
	}
	pprof.Do(t.Context(), pprof.Labels("route", "/users"), func(context.Context) {
		before := labels()
		Run(context.Background(), Reader, func(context.Context) { // that context has no labels
			if n := labeled(); n != 1 || labels() == before {
				t.Errorf("%d goroutines have the labels", n)
			}
		})
		if labels() != before {
			t.Error("the labels were not restored")
		}
	})
}
