package streamfeed_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func (w *world) localProcess(t *testing.T) *process {
	client, err := cache.OpenLocal(cache.Config{Namespace: w.stream})
	mustDo(t, err)
	t.Cleanup(func() { client.Close() })
	rows, err := cache.New(client, "rows", cache.Single(func(context.Context, int64) (int64, error) { return w.number.Load(), nil }), cache.Policy{TTL: time.Hour})
	mustDo(t, err)
	return &process{client, rows}
}

func (p *process) isSuspended(t *testing.T) bool {
	return strings.Contains(fmt.Sprint(p.client.Check(t.Context())), "another process reads the feed")
}

func TestOpenLocal_ServesNothingWhileAnotherProcessTakesEntries(t *testing.T) {
	w := newWorld(t, redistest.Shared(t))
	first, second := w.localProcess(t), w.localProcess(t)
	f, _ := w.run(t, first)
	w.settled(t, f)
	if first.isSuspended(t) {
		t.Error("the only reader is suspended")
	}
	f, _ = w.run(t, second)
	feedtest.Eventually(t, "the second feed catches up", func() bool { return f.Stats().CaughtUp })

	first.get(t, 1)
	second.get(t, 1)
	w.number.Store(1)
	w.add(t, 1)
	feedtest.Eventually(t, "both have the new row", func() bool { return first.get(t, 1) == 1 && second.get(t, 1) == 1 })
	feedtest.Eventually(t, "one reports the other", func() bool { return first.isSuspended(t) || second.isSuspended(t) })
}

func TestOpenLocal_DropsWhatWasCachedBeforeItsFeedStarted(t *testing.T) {
	w := newWorld(t, redistest.Shared(t))
	first, late := w.localProcess(t), w.localProcess(t)
	f, _ := w.run(t, first)
	w.settled(t, f)
	first.get(t, 1)
	late.get(t, 1)
	w.number.Store(1)
	w.add(t, 1)
	feedtest.Eventually(t, "the first takes the entry", func() bool { return first.get(t, 1) == 1 })
	f, _ = w.run(t, late)
	feedtest.Eventually(t, "the late feed catches up", func() bool { return f.Stats().CaughtUp })
	if late.get(t, 1) != 1 {
		t.Error("the old row is served")
	}
}
