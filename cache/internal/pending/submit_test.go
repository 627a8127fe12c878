package pending

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/transport"
)

func TestSubmit_EvictsAgainWhatItCouldNotConfirm(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.refuse("denied", io.EOF)
		f.refuse("unpublished", store.ErrUnpublished)
		results := f.submit("ok", "denied", "unpublished")
		f.want("evict denied ok unpublished", "send denied ok unpublished", "evict denied again")

		unconfirmed := errors.Is(results[1], ErrUnconfirmed) && errors.Is(results[1], io.EOF)
		if results[0] != nil || !unconfirmed || results[2] != store.ErrUnpublished || f.Failed.Load() != 1 {
			f.t.Errorf("results %v, with %d failures", results, f.Failed.Load())
		}
		if worst := Worst([]error{nil, results[2], results[1], results[2], nil}); worst != results[1] {
			f.t.Errorf("the worst result is %v", worst)
		}
		if worst := Worst([]error{results[2], nil}); worst != store.ErrUnpublished {
			f.t.Errorf("the worst confirmed result is %v", worst)
		}
	})
}

func TestSubmit_EverythingCoversEarlierKeys(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.fail("a")
		if results := f.submit(); len(results) != 1 || results[0] != nil {
			f.t.Errorf("results %v", results)
		}
		f.want("evict all", "send all")
		f.wantIdle()
	})
}

func TestSubmit_StopsAfterAFailedBatch(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.refuse("*", io.EOF)
		results := f.submit(numbered(3 * transport.MaxBatch)...)
		f.want("evict 1500 keys", "send 500 keys", "evict 1500 keys again")
		if slices.Contains(results, nil) || f.Len() != len(results) {
			f.t.Errorf("%d of %d keys are pending", f.Len(), len(results))
		}
	})
}

func TestSubmit_FailsWhileTheClientCloses(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.rt.Sends.Close(0)
		for range maxSending + 1 { // each must free its place
			if err := f.submit("a")[0]; !errors.Is(err, ErrUnconfirmed) || !errors.Is(err, ErrClosed) {
				f.t.Errorf("got %v", err)
			}
			f.want("evict a", "evict a again")
		}
		checkPending(f.t, f.Queue, true, "a")
	})
}

func TestSubmit_WithoutRedisSendsInTheCaller(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.rt.Redis = nil
		if results := f.submit("a", "b"); !slices.Equal(results, []error{nil, nil}) {
			f.t.Errorf("results %v", results)
		}
		f.want("send a b")
		if left := f.Flush(f.t.Context(), time.Second); left != 0 {
			f.t.Errorf("Flush left %d invalidations", left)
		}
		f.close()
		if results := f.submit(); !slices.Equal(results, []error{ErrClosed}) {
			f.t.Errorf("after Close, results %v", results)
		}
	})
}

// saturate occupies all places for submissions, so that later calls form a group.
func (f *fixture) saturate() {
	f.delay = time.Millisecond
	for range maxSending {
		go f.submit("busy")
		synctest.Wait()
	}
	f.forget()
}

// sends returns the batches of the next moments.
func (f *fixture) sends() (batches []string) {
	time.Sleep(interval / 2)
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, call := range f.calls {
		if batch, ok := strings.CutPrefix(call, "send "); ok {
			batches = append(batches, batch)
		}
	}
	f.calls = nil
	return batches
}

func TestGroup_KeepsTheCutoffOfEachKey(t *testing.T) {
	for _, limited := range []string{"a", "b", "c"} {
		withFixture(t, func(f *fixture) {
			f.saturate()
			for _, key := range []string{"a", "b", "c"} {
				var cutoffs []store.Cutoff
				if key == limited {
					cutoffs = []store.Cutoff{{Extent: store.UpToTime(7)}}
				}
				go f.SubmitBefore(f.t.Context(), []string{key}, cutoffs)
				synctest.Wait()
			}
			if got, want := f.sends(), strings.Replace("a b c", limited, limited+"@7", 1); !slices.Equal(got, []string{want}) {
				f.t.Errorf("sent %q, want %q", got, want)
			}
		})
	}
}

// The group is sent after its last call, so it confirms what had failed before that one.
func TestGroup_ConfirmsUpToItsLastCall(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.saturate()
		go f.submit("a")
		synctest.Wait()
		f.remember(f.Next(), store.Unlimited, "b")
		go f.submit("b")
		f.sends()
		checkPending(f.t, f.Queue, false, "b")
	})
}

// A retry must remove whatever was written before any call for its key, and nothing that was written later.
func TestGroup_RetriesEachKeyWithTheTimeOfItsLastCall(t *testing.T) {
	for laterKey, want := range map[string]string{"a": "send a@1ms", "b": "send a@0s"} {
		withFixture(t, func(f *fixture) {
			f.OnlyCopy = true
			f.saturate()
			f.refuse("a", io.EOF)
			go f.submit("a")
			time.Sleep(f.delay * 3 / 4)
			go f.submit(laterKey)
			f.sends()
			f.wantRetry(want)
		})
	}
}

func TestGroup_NeverExceedsABatch(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.saturate()
		for _, n := range []int{300, 200, 10} {
			go f.submit(numbered(n)...)
			synctest.Wait()
		}
		if got := f.sends(); !slices.Equal(got, []string{"500 keys", "10 keys"}) {
			f.t.Errorf("sent %q", got)
		}
	})
}

func TestGroup_ExcludesEverythingAndFullBatches(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.saturate()
		for _, keys := range [][]string{{"a"}, nil, numbered(transport.MaxBatch), {"b"}} {
			go f.submit(keys...)
			synctest.Wait()
		}
		if got := f.sends(); !slices.Equal(got, []string{"all", "500 keys", "a b"}) {
			f.t.Errorf("sent %q", got)
		}
		f.groupMu.Lock()
		defer f.groupMu.Unlock()
		if f.sending != 0 {
			f.t.Errorf("%d places are still taken", f.sending)
		}
	})
}

func TestSubmit_CanceledCallDoesNotAffectItsGroup(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.saturate()
		go f.submit("patient")
		synctest.Wait()
		canceled, cancel := context.WithCancel(f.t.Context())
		cancel()
		if err := f.Submit(canceled, []string{"canceled"})[0]; !errors.Is(err, ErrUnconfirmed) {
			f.t.Errorf("got %v", err)
		}
		checkPending(f.t, f.Queue, true, "canceled")
		checkPending(f.t, f.Queue, false, "patient")
		f.sends()
		f.wantIdle()
	})
}

func TestRetry_ContinuesUntilConfirmed(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.fail("a", "b")
		f.refuse("b", io.EOF)
		f.wantRetry("send a b")
		f.wantRetry("send b")
		f.refuse("b", nil)
		f.wantRetry("send b")
		f.wantIdle()
		if f.Retried.Load() != 2 {
			f.t.Errorf("%d keys count as retried", f.Retried.Load())
		}

		f.fail("c") // starts another loop
		f.wantRetry("send c")
	})
}

func TestRetry_UsesOneLoop(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.fail("a")
		f.fail("b")
		f.refuse("*", io.EOF)
		f.wantRetry("send a b")
	})
}

func TestRetry_EverythingReplacesItsKeys(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.fail("a")
		f.fail()
		f.fail("b")
		f.refuse("*", io.EOF)
		f.wantRetry("send all")
		if !f.AllPending() || !f.Has("other") {
			f.t.Error("the cache does not bypass Redis")
		}
		f.refuse("*", nil)
		f.wantRetry("send all")
		f.wantIdle()
		if f.Retried.Load() != 1 || f.Overflows.Load() != 0 {
			f.t.Errorf("%d retries and %d overflows", f.Retried.Load(), f.Overflows.Load())
		}
	})
}

func TestRetry_TooManyKeysBecomeEverything(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.MaxKeys = 2
		f.fail("a", "b", "c", "d")
		f.wantRetry("send all")
		if f.Overflows.Load() != 1 || strings.Count(f.log.String(), "too many unconfirmed") != 1 {
			f.t.Errorf("%d overflows, logged as:\n%s", f.Overflows.Load(), &f.log)
		}
	})
}

func TestRetry_StopsAfterABatchWithoutAConfirmation(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.fail(numbered(2 * transport.MaxBatch)...)
		f.refuse("*", io.EOF)
		f.wantRetry("send 500 keys")
		f.refuse("*", nil)
		f.wantRetry("send 500 keys", "send 500 keys")
	})
}

func TestRetry_EndsWithTheRetention(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.fail("a")
		f.refuse("*", io.EOF)
		time.Sleep(retention + interval)
		f.forget()
		f.wantIdle()
	})
}

func TestRetry_SparesLaterValuesOnlyIfTheyAreTheOnlyCopies(t *testing.T) {
	for onlyCopy, want := range map[bool]string{false: "send limited@7 plain", true: "send limited@7 plain@5s"} {
		withFixture(t, func(f *fixture) {
			f.OnlyCopy = onlyCopy
			time.Sleep(5 * time.Second)
			f.refuse("*", io.EOF)
			f.SubmitBefore(f.t.Context(), []string{"limited", "plain"}, []store.Cutoff{{Extent: store.UpToTime(7)}, {}})
			f.forget()
			f.wantRetry(want)
		})
	}
}

func TestFlush_RetriesForItsDuration(t *testing.T) {
	const d = interval / 2
	canceled, cancel := context.WithCancel(context.Background())
	cancel()
	for name, test := range map[string]struct {
		ctx       context.Context
		keys      []string
		recovers  bool
		wantLeft  int
		wantAfter time.Duration
	}{
		"Redis recovers":     {context.Background(), []string{"a", "b"}, true, 0, d * 3 / 10},
		"it stays down":      {context.Background(), []string{"a", "b"}, false, 2, d},
		"for everything":     {context.Background(), nil, false, 1, d},
		"the time has ended": {canceled, []string{"a"}, true, 1, 0},
	} {
		withFixture(t, func(f *fixture) {
			f.fail(test.keys...)
			f.refuse("*", io.EOF)
			if test.recovers {
				defer time.AfterFunc(d/4, func() { f.refuse("*", nil) }).Stop()
			}
			began := time.Now()
			if left := f.Flush(test.ctx, d); left != test.wantLeft || time.Since(began) != test.wantAfter {
				f.t.Errorf("%s: %d left after %v", name, left, time.Since(began))
			}
			if test.ctx == canceled {
				f.want()
			}
		})
	}
}

func TestFlush_CountsOnlyUnconfirmedKeys(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.fail("a", "b", "c")
		f.refuse("b", io.EOF)
		if left := f.Flush(f.t.Context(), 0); left != 1 {
			f.t.Errorf("%d left", left)
		}
	})
}
