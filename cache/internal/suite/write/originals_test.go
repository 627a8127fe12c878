package write

import (
	"context"
	"strconv"
	"sync"
	"testing"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// lateDelete invalidates "k", and holds a command of that invalidation. It calls between before it lets the command continue.
type lateDelete func(t *testing.T, r *reopening, between func())

func lateRetry(t *testing.T, r *reopening, between func()) {
	r.refusing.Store(true)
	IsUnconfirmed(t, "Invalidate", r.Invalidate(t.Context(), "k"))
	retry := r.holdNext(t)
	retry.Await(t, "the retry")
	r.refusing.Store(false)
	finishRepeat(t, r.Instance, retry, between)
}

func lateReplay(t *testing.T, r *reopening, between func()) {
	MustDo(t, r.Invalidate(t.Context(), "k"))
	replay := r.holdNext(t)
	ReplayAll(r.Cache)
	replay.Await(t, "the replay")
	finishRepeat(t, r.Instance, replay, between)
}

// finishRepeat calls between, and then waits until a retry or replay that is held has ended.
func finishRepeat(t *testing.T, sender *Instance, held *Gate, between func()) {
	between()
	before := sender.Stats().Retried // Close sends the delete too
	held.Open()
	Eventually(t, "the end of the delete", func() bool { return sender.Stats().Retried > before })
}

// lateFailure leaves the delete unconfirmed.
func lateFailure(t *testing.T, r *reopening, between func()) {
	r.refusing.Store(true)
	request := r.holdNext(t)
	invalidated := r.StartInvalidate(t.Context(), "k")
	request.Await(t, "the delete")
	between()
	request.Open()
	IsUnconfirmed(t, "Invalidate", Receive(t, "Invalidate", invalidated).Err)
}

func lateReply(t *testing.T, r *reopening, between func()) {
	MustDo(t, r.Invalidate(t.Context(), "other")) // loads the script, whose digest the valve matches
	reply := r.Valve.After(t, r.DeleteOf(t, "k"))
	invalidated := r.StartInvalidate(t.Context(), "k")
	reply.Await(t, "the reply")
	between()
	reply.Open()
	MustDo(t, Receive(t, "Invalidate", invalidated).Err)
}

// withLateDeletes runs a test for each kind of lateDelete, with and without reopening the cache while the command is held.
func withLateDeletes(t *testing.T, test func(t *testing.T, r *reopening, invalidate func(between func()))) {
	redistest.Slow(t)
	t.Parallel()
	for step, late := range map[string]lateDelete{"retry": lateRetry, "replay": lateReplay, "failure": lateFailure, "reply": lateReply} {
		for name, reopens := range map[string]bool{"a new cache": true, "the same cache": false} {
			t.Run(step+"/"+name, func(t *testing.T) {
				t.Parallel()
				r := newReopening(t, NewWorld(t), liveObjectsWithoutLoader, Valved)
				test(t, r, func(between func()) {
					late(t, r, func() {
						if reopens {
							_ = r.reopen(t) // whether a delete is left depends on the step
						}
						between()
					})
				})
			})
		}
	}
}

// Nothing can replace the object, because Redis has only its placeholder.
func TestLiveObjects_LateDeleteKeepsALaterSet(t *testing.T) {
	withLateDeletes(t, func(t *testing.T, r *reopening, invalidate func(between func())) {
		invalidate(func() { MustDo(t, r.Set(t.Context(), "k", V2)) })
		r.MustGet(t, "k", V2)
		if r.refusing.Load() { // the placeholder of a key with an unconfirmed delete cannot be read
			return
		}
		if got, err := r.Get(cache.Consistent(t.Context()), "k"); got != V2 {
			t.Errorf("a consistent read returned %q, %v", got, err)
		}
	})
}

// The object may belong to the placeholder that is deleted, and so validate outdated entries that depend on it.
func TestLiveObjects_LateDeleteRemovesALaterFetch(t *testing.T) {
	withLateDeletes(t, func(t *testing.T, r *reopening, invalidate func(between func())) {
		invalidate(func() {
			Must(r.Fetch(t.Context(), "k", func(context.Context) (string, error) { return V2, nil }))
			r.MustGet(t, "k", V2)
		})
		r.mustNotReturn(t, V2)
	})
}

func TestLiveObjects_ConcurrentSetsLeaveOne(t *testing.T) {
	i := NewWorld(t).Instance(t, liveObjectsWithoutLoader)
	for n := range 50 {
		key := strconv.Itoa(n)
		var setters sync.WaitGroup
		for range 2 + n%3 {
			setters.Go(func() {
				if err := i.Set(t.Context(), key, V1); err != nil {
					t.Error(err)
				}
			})
		}
		setters.Wait()
		i.MustGet(t, key, V1)
		if got, err := i.Get(cache.Consistent(t.Context()), key); got != V1 {
			t.Fatalf("a consistent read returned %q, %v", got, err)
		}
	}
}
