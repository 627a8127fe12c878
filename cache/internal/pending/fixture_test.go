package pending

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/group"
	"github.com/go-nearside/nearside/internal/servertime"
)

const (
	interval  = time.Second // between retries
	retention = time.Hour
	serverNow = 100 // the time at which the fixture's target applies a delete without a cutoff
)

// fixture is a queue in fake time whose target and peers record their calls.
type fixture struct {
	*Queue
	t       *testing.T
	closing chan struct{}
	log     strings.Builder

	mu        sync.Mutex
	calls     []string
	refused   map[string]error // by key; "*" fails each whole batch
	claimLost bool
	delay     time.Duration // of each Send
}

func withFixture(t *testing.T, test func(f *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{t: t, closing: make(chan struct{}), refused: map[string]error{}}
		rt := &Runtime{
			Redis: unusedRedis(), Clock: servertime.NewClock(), Log: slog.New(slog.NewTextHandler(&f.log, nil)),
			Sends: new(group.Group), Retries: new(group.Group), Closing: f.closing, RetryInterval: interval,
		}
		f.Queue = New(rt, f, "test", retention)
		f.Peers = f
		defer f.close()
		test(f)
	})
}

func (f *fixture) close() {
	select {
	case <-f.closing:
	default:
		close(f.closing)
	}
}

func (f *fixture) record(format string, args ...any) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.calls = append(f.calls, fmt.Sprintf(format, args...))
}

// refuse makes the target fail for a key, or with nil work again.
func (f *fixture) refuse(key string, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.refused[key] = err
}

// describe lists keys in order, each with its cutoff if that spares anything.
func describe(keys []string, cutoffs []store.Cutoff) string {
	texts := slices.Clone(keys)
	if len(keys) == 0 {
		texts = []string{""}
	}
	for i := range texts {
		if texts[i] == everything {
			texts[i] = "all"
		}
		switch {
		case cutoffs == nil, cutoffs[i].Covers(store.Unlimited):
		case cutoffs[i].Called != 0:
			texts[i] += "@" + time.Duration(cutoffs[i].Called).Round(time.Millisecond).String()
		default:
			texts[i] += fmt.Sprint("@", cutoffs[i].Extent.Time())
		}
	}
	if len(texts) > 9 {
		return fmt.Sprint(len(texts), " keys")
	}
	slices.Sort(texts)
	return strings.Join(texts, " ")
}

func (f *fixture) Evict(keys []string) { f.record("evict %s", describe(keys, nil)) }

func (f *fixture) EvictAgain(keys []string) { f.record("evict %s again", describe(keys, nil)) }

func (f *fixture) Send(_ context.Context, _ store.Sender, keys []string, cutoffs []store.Cutoff) (perKey []store.Outcome, batch store.Outcome) {
	f.record("send %s", describe(keys, cutoffs))
	time.Sleep(f.delay)

	f.mu.Lock()
	defer f.mu.Unlock()
	if f.refused["*"] != nil || len(keys) == 0 {
		return nil, store.Outcome{Err: f.refused["*"], Removal: at(serverNow)}
	}
	for _, key := range keys {
		perKey = append(perKey, store.Outcome{Err: f.refused[key], Removal: at(serverNow)})
	}
	return perKey, store.Outcome{}
}

func (f *fixture) ClaimRepair(_ context.Context, _ store.Sender, ttl time.Duration) bool {
	if ttl <= 0 || ttl >= interval {
		f.t.Errorf("a claim for %v does not end before the next retry", ttl)
	}
	f.record("claim")
	f.mu.Lock()
	defer f.mu.Unlock()
	return !f.claimLost
}

func (f *fixture) AnnounceRepair(_ context.Context, _ store.Sender, repairs []store.Repair, _ time.Duration) {
	var keys []string
	var cutoffs []store.Cutoff
	for _, r := range repairs {
		keys = append(keys, r.Physical)
		cutoffs = append(cutoffs, store.Cutoff{Extent: r.Extent})
	}
	f.record("announce %s", describe(keys, cutoffs))
}

// at returns a removal with a cutoff.
func at(cutoff servertime.Server) store.Removal { return store.Removal{Extent: store.UpToTime(cutoff)} }

// wrote records a write of this process.
func (f *fixture) wrote(key string, cutoff servertime.Server) { f.Confirm(key, f.Next(), at(cutoff)) }

// now returns a time after all removals so far, and before all later ones.
func (f *fixture) now() servertime.Client {
	time.Sleep(time.Millisecond)
	defer time.Sleep(time.Millisecond)
	return f.rt.Clock.Now()
}

// wantSoon checks the calls at the start of a replay.
func (f *fixture) wantSoon(calls ...string) {
	f.t.Helper()
	time.Sleep(recoveryDelay)
	f.want(calls...)
}

// want checks the calls since the last check.
func (f *fixture) want(calls ...string) {
	f.t.Helper()
	synctest.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	if !slices.Equal(f.calls, calls) {
		f.t.Errorf("calls %q, want %q", f.calls, calls)
	}
	f.calls = nil
}

// forget discards the calls so far.
func (f *fixture) forget() {
	synctest.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.calls = nil
}

// wantRetry checks the calls of the next retry.
func (f *fixture) wantRetry(calls ...string) {
	f.t.Helper()
	time.Sleep(interval)
	f.want(calls...)
}

// wantIdle checks that nothing is pending, and that the retry loop has ended.
func (f *fixture) wantIdle() {
	f.t.Helper()
	f.wantRetry()
	if running := f.rt.Retries.Wait(0); f.Any() || f.Len() != 0 || f.AllPending() || running != 0 {
		f.t.Errorf("%d keys are pending, with %d retry loops; any: %t, all: %t", f.Len(), running, f.Any(), f.AllPending())
	}
}

func (f *fixture) submit(keys ...string) []error { return f.Submit(f.t.Context(), keys) }

// fail leaves an unconfirmed invalidation of some keys, or of everything, with a target that works again.
func (f *fixture) fail(keys ...string) {
	f.refuse("*", io.EOF)
	f.submit(keys...)
	f.refuse("*", nil)
	f.forget()
}

func numbered(n int) (keys []string) {
	for i := range n {
		keys = append(keys, fmt.Sprint(i))
	}
	return keys
}
