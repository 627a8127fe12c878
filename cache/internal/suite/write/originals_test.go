package write

import (
	"context"
	"errors"
	"maps"
	"strconv"
	"sync"
	"testing"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// lateDelete invalidates "k", and holds a command of that invalidation. It calls between before it lets the command continue.
type lateDelete func(t *testing.T, r *reopening, between func())

var (
	// lateRequests reach Redis after between.
	lateRequests = map[string]lateDelete{"retry": lateRetry, "replay": lateReplay}
	// lateResults change nothing in Redis after between.
	lateResults = map[string]lateDelete{
		"failure": lateFailure, "reply": lateReply, "reply to a retry": lateRetryReply, "reply to a replay": lateReplayReply,
	}
)

func lateRetry(t *testing.T, r *reopening, between func()) {
	r.refusing.Store(true)
	IsUnconfirmed(t, "Invalidate", r.Invalidate(t.Context(), "k"))
	retry := r.holdNext(t)
	retry.Await(t, "the retry")
	r.refusing.Store(false)
	finishRepeat(t, r.Instance, retry.Open, between)
}

func lateReplay(t *testing.T, r *reopening, between func()) {
	MustDo(t, r.Invalidate(t.Context(), "k"))
	replay := r.holdNext(t)
	ReplayAll(r.Cache)
	replay.Await(t, "the replay")
	finishRepeat(t, r.Instance, replay.Open, between)
}

func lateRetryReply(t *testing.T, r *reopening, between func()) {
	MustDo(t, r.Invalidate(t.Context(), "other")) // loads the script, whose digest the valve matches
	r.refusing.Store(true)
	IsUnconfirmed(t, "Invalidate", r.Invalidate(t.Context(), "k"))
	reply := r.Valve.After(t, r.DeleteOf(t, "k"))
	r.refusing.Store(false)
	reply.Await(t, "the reply")
	finishRepeat(t, r.Instance, reply.Open, between)
}

func lateReplayReply(t *testing.T, r *reopening, between func()) {
	MustDo(t, r.Invalidate(t.Context(), "k"))
	reply := r.Valve.After(t, r.DeleteOf(t, "k"))
	ReplayAll(r.Cache)
	reply.Await(t, "the reply")
	finishRepeat(t, r.Instance, reply.Open, between)
}

// finishRepeat calls between, releases a retry or replay, and waits until that has ended.
func finishRepeat(t *testing.T, sender *Instance, release, between func()) {
	between()
	before := sender.Stats().Retried // Close sends the delete too
	release()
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

func allLateDeletes() map[string]lateDelete {
	all := maps.Clone(lateRequests)
	maps.Copy(all, lateResults)
	return all
}

// withLateDeletes runs a test for each step, with and without reopening the cache while the command is held.
func withLateDeletes(t *testing.T, steps map[string]lateDelete, test func(t *testing.T, r *reopening, invalidate func(between func()))) {
	redistest.Slow(t)
	t.Parallel()
	for step, late := range steps {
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

func (r *reopening) mustHaveObject(t *testing.T, value string) {
	t.Helper()
	r.MustGet(t, "k", value)
	if r.refusing.Load() { // the placeholder of a key with an unconfirmed delete cannot be read
		return
	}
	if got, err := r.Get(cache.Consistent(t.Context()), "k"); got != value {
		t.Errorf("a consistent read returned %q, %v", got, err)
	}
}

// Nothing can replace the object, because Redis has only its placeholder.
func TestLiveObjects_LateDeleteKeepsALaterSet(t *testing.T) {
	withLateDeletes(t, allLateDeletes(), func(t *testing.T, r *reopening, invalidate func(between func())) {
		invalidate(func() { MustDo(t, r.Set(t.Context(), "k", V2)) })
		r.mustHaveObject(t, V2)
	})
}

// A late request would revoke the lease, as in any other cache.
func TestLiveObjects_LateDeleteKeepsAnUpdateInFlight(t *testing.T) {
	withLateDeletes(t, lateResults, func(t *testing.T, r *reopening, invalidate func(between func())) {
		commit := NewGate(t)
		updated := make(chan error, 1)
		invalidate(func() {
			go func() {
				_, err := r.Update(t.Context(), "k", func(ctx context.Context) (string, error) { return V2, commit.Pass(ctx) })
				updated <- err
			}()
			commit.Await(t, "the commit")
		})
		commit.Open()
		MustDo(t, Receive(t, "Update", updated))
		r.mustHaveObject(t, V2)
	})
}

// The first attempt has no cutoff, so it removes the placeholder.
func TestLiveObjects_DelayedDeleteHidesALaterSetFromConsistentReads(t *testing.T) {
	r := newReopening(t, NewWorld(t), liveObjectsWithoutLoader)
	request := r.holdNext(t)
	invalidated := r.StartInvalidate(t.Context(), "k")
	request.Await(t, "the delete")
	MustDo(t, r.Set(t.Context(), "k", V2))
	request.Open()
	MustDo(t, Receive(t, "Invalidate", invalidated).Err)

	r.MustGet(t, "k", V2)
	if got, err := r.Get(cache.Consistent(t.Context()), "k"); !errors.Is(err, cache.ErrNotCached) {
		t.Errorf("a consistent read returned %q, %v", got, err)
	}
}

// The object may belong to the placeholder that is deleted, and so validate outdated entries that depend on it.
func TestLiveObjects_LateDeleteRemovesALaterFetch(t *testing.T) {
	withLateDeletes(t, allLateDeletes(), func(t *testing.T, r *reopening, invalidate func(between func())) {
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
