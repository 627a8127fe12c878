package pending

import (
	"context"
	"errors"
	"io"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/group"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

// unusedRedis returns a client for targets that never send a command.
func unusedRedis() *transport.Client { return transport.New(nil, time.Second) }

// slowTarget confirms each batch after a second.
type slowTarget struct{}

func (slowTarget) Evict([]string)      {}
func (slowTarget) EvictAgain([]string) {}

func (slowTarget) Send(context.Context, store.Sender, []string, []store.Cutoff) ([]store.Outcome, store.Outcome) {
	time.Sleep(time.Second)
	return nil, store.Outcome{}
}

func TestSubmit_CanceledMidway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var work group.Group
		q := New(&Runtime{Redis: unusedRedis(), Clock: servertime.NewClock(), Sends: &work, Retries: &work, Closing: t.Context().Done(), RetryInterval: time.Hour}, slowTarget{}, "test", time.Hour)
		keys := make([]string, transport.MaxBatch+100)
		for i := range keys {
			keys[i] = strconv.Itoa(i)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 1500*time.Millisecond)
		defer cancel()
		for i, err := range q.Submit(ctx, keys) {
			if want := i >= transport.MaxBatch; errors.Is(err, ErrUnconfirmed) != want || q.Has(keys[i]) != want {
				t.Errorf("key %d: %v, want unconfirmed: %v", i, err, want)
			}
		}
		time.Sleep(time.Second)
		checkLen(t, q, 0) // the late reply confirms the rest
	})
}

// gatedTarget reports each batch and waits for its result.
type gatedTarget struct {
	batches chan []string
	results chan []error
}

func (gatedTarget) Evict([]string)      {}
func (gatedTarget) EvictAgain([]string) {}

func (g gatedTarget) Send(_ context.Context, _ store.Sender, keys []string, _ []store.Cutoff) (perKey []store.Outcome, _ store.Outcome) {
	g.batches <- keys
	for _, err := range <-g.results {
		perKey = append(perKey, store.Outcome{Err: err})
	}
	return perKey, store.Outcome{}
}

func TestSubmit_GroupCommit(t *testing.T) {
	for _, firstHangs := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			target := gatedTarget{make(chan []string, 9), make(chan []error)}
			q := New(&Runtime{
				Redis: unusedRedis(), Clock: servertime.NewClock(), Sends: new(group.Group), Retries: new(group.Group), Closing: t.Context().Done(), RetryInterval: time.Hour,
			}, target, "test", time.Hour)
			submit := func(ctx context.Context, key string, want error) {
				go func() {
					if got := q.Submit(ctx, []string{key}); len(got) != 1 || !errors.Is(got[0], want) {
						t.Errorf("%s: %v, want %v", key, got, want)
					}
				}()
				synctest.Wait()
			}
			began, delay := time.Now(), maxGroupDelay
			for range maxSending {
				submit(t.Context(), "lone", nil)
				<-target.batches
			}
			canceled, cancel := context.WithCancel(t.Context())
			cancel()
			submit(canceled, "canceled", context.Canceled)
			submit(t.Context(), "confirmed", nil)
			submit(t.Context(), "denied", io.EOF)
			left := maxSending
			if !firstHangs {
				target.results <- nil
				left, delay = left-1, 0
			}
			if batch := <-target.batches; len(batch) != 3 || time.Since(began) != delay {
				t.Errorf("batch %v after %v, want three keys after %v", batch, time.Since(began), delay)
			}
			for range left + 1 {
				target.results <- []error{nil, nil, io.EOF}
			}
			if synctest.Wait(); q.Len() != 1 || !q.Has("denied") {
				t.Errorf("%d unconfirmed keys", q.Len())
			}
		})
	}
}

func TestSubmit_LargeGroupIsSentAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		target := gatedTarget{make(chan []string, 9), make(chan []error)}
		q := New(&Runtime{Redis: unusedRedis(), Clock: servertime.NewClock(), Sends: new(group.Group)}, target, "test", time.Hour)
		submit := func(n int) {
			go q.Submit(t.Context(), slices.Repeat([]string{"key"}, n))
			synctest.Wait()
		}
		began := time.Now()
		submit(smallGroup + 1)
		<-target.batches
		submit(1)
		submit(2)
		if len(target.batches) != 0 {
			t.Error("a second group overlaps the large one")
		}
		target.results <- nil
		if batch := <-target.batches; len(batch) != 3 {
			t.Errorf("the next group has %d keys, want 3", len(batch))
		}
		target.results <- nil
		synctest.Wait()
		submit(1)
		<-target.batches
		target.results <- nil
		synctest.Wait()
		if waited := time.Since(began); waited != 0 {
			t.Errorf("a group waited %v for the timer", waited)
		}
	})
}

// A failed Set deletes only the values from before it began. That does not replace an Invalidate that was called in the
// meantime, although the delete is submitted later.
func TestSubmit_LimitedDeleteDoesNotConfirmAWiderOne(t *testing.T) {
	for _, retried := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			target := gatedTarget{make(chan []string, 9), make(chan []error)}
			q := New(&Runtime{
				Redis: unusedRedis(), Clock: servertime.NewClock(), Sends: new(group.Group), Retries: new(group.Group), Closing: t.Context().Done(), RetryInterval: time.Hour,
			}, target, "test", time.Hour)
			invalidation, limited := q.Next(), store.Cutoff{Extent: store.UpToTime(10)}
			if retried {
				q.remember(q.Next(), limited, "key")
				go q.Flush(t.Context(), 0)
			} else {
				go q.SubmitBefore(t.Context(), []string{"key"}, []store.Cutoff{limited})
			}
			<-target.batches
			q.remember(invalidation, store.Cutoff{Extent: store.UpToTime(20)}, "key")
			target.results <- nil
			if synctest.Wait(); !q.Has("key") {
				t.Errorf("retried %v: the invalidation was dropped", retried)
			}
			go q.Flush(t.Context(), 0)
			synctest.Wait()
			close(target.results)
			synctest.Wait()
			checkLen(t, q, 0)
		})
	}
}
