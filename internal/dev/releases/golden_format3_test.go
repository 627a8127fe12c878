package main

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/go-nearside/nearside/invalidation/feed"
	"github.com/go-nearside/nearside/lock"
	"github.com/go-nearside/nearside/ratelimit"
)

func TestGolden_Once(t *testing.T) {
	for _, release := range []string{"c8a2be9", "da6c672", "47e802f", "a416335"} {
		t.Run(release, func(t *testing.T) { testGoldenOnce(t, golden(t)[release]) })
	}
}

func testGoldenOnce(t *testing.T, set map[string][]byte) {
	locker, err := lock.New(restore(t, set), lock.Options{Namespace: namespace})
	if err != nil {
		t.Fatal(err)
	}
	defer locker.Close()
	for name, want := range map[string]bool{"succeeded": false, "failed": true} {
		ran, err := locker.Once(t.Context(), name, long, func(context.Context, *lock.Lease) error { return nil })
		if ran != want || err != nil {
			t.Errorf("Once(%q) = %v, %v; want %v", name, ran, err, want)
		}
	}
}

func TestGolden_StrictLimit(t *testing.T) {
	limiter, err := ratelimit.New(restore(t, golden(t)["c8a2be9"]), "limits", ratelimit.Options{Namespace: namespace, Budget: 5 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	defer limiter.Close()
	for _, want := range []bool{true, false} {
		if r, err := limiter.Allow(t.Context(), "strict", strictLimit); r.Allowed != want || errors.Join(err, r.Err) != nil {
			t.Errorf("Allow = %+v, %v; want allowed %v", r, err, want)
		}
	}
}

func TestGolden_FeedCheckpoint(t *testing.T) {
	for _, release := range []string{"c8a2be9", "da6c672", "47e802f", "a416335"} {
		t.Run(release, func(t *testing.T) { testGoldenCheckpoint(t, golden(t)[release]) })
	}
}

func testGoldenCheckpoint(t *testing.T, set map[string][]byte) {
	renewCheckpoints(set)
	err := withSink(t.Context(), restore(t, set), func(sink *feed.Sink) error {
		if got, want := sink.Group("shop"), string(set[groupKey]); got != want {
			t.Errorf("consumer group = %q, want %q", got, want)
		}
		for position, want := range map[uint64][]string{checkpointPosition: nil, checkpointPosition + 1: {"users"}} {
			got, err := sink.Unfollowed(t.Context(), tableStates, position, func(from, to string) bool { return from == to })
			if err != nil || !slices.Equal(got, want) {
				t.Errorf("Unfollowed at %d = %v, %v; want %v", position, got, err, want)
			}
		}
		// The next checkpoint replaces that of the release.
		if err := sink.Follow(t.Context(), tableStates, checkpointPosition+1); err != nil {
			return err
		}
		got, err := sink.Unfollowed(t.Context(), tableStates, checkpointPosition+1, func(from, to string) bool { return from == to })
		if len(got) > 0 {
			t.Errorf("Unfollowed after Follow = %v", got)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
