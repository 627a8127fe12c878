package history

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"
)

// A long run (make proof) adds many more reads, processes that are killed while working, a process of the
// last release, and pauses of several seconds.

var (
	lasting = flag.Duration("history.for", 0, "minimum duration per topology; above 0, it enables the extras in proof_test.go")
	older   = flag.String("history.older", "", "this package's test binary from a released commit, to run as an extra process")
)

// mute discards the log of go-redis, which is noisy under constant faults.
type mute struct{}

func (mute) Printf(context.Context, string, ...any) {}

// hammers is the number of continuous readers: enough to keep the CPU busy while most wait for loads.
const hammers = 32

// prove starts the extras of a long run, until ctx is done.
func (w *world) prove(ctx context.Context, working *sync.WaitGroup, instances []instance, keys []string, log *changes) {
	w.topology.faults["process stopped for seconds"] = func(t testing.TB, w *world) { w.suspend(t, bound+time.Second) }
	random := func(n uint64) *rand.Rand { return rand.New(rand.NewPCG(*seed, 500+n)) }
	for i := range hammers {
		in := instances[i%2] // which have a local tier
		working.Go(func() { w.hammer(ctx, in, keys, random(uint64(i))) })
	}
	working.Go(func() {
		w.dieOneByOne(ctx, slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return !isFed(key) }), log, random(10))
	})
	if *older != "" {
		working.Go(func() { w.useOlder(ctx, random(20)) })
	}
}

// hammer reads keys as fast as possible, with occasional pauses for other goroutines.
func (w *world) hammer(ctx context.Context, in instance, keys []string, random *rand.Rand) {
	for ctx.Err() == nil {
		for range 100 {
			w.get(ctx, in, keys[random.IntN(len(keys))])
		}
		time.Sleep(200 * time.Microsecond)
	}
}

// dieOneByOne starts processes in sequence, and kills each while it works. The feed covers its uninvalidated
// commits.
func (w *world) dieOneByOne(ctx context.Context, fed []string, log *changes, random *rand.Rand) {
	for n := 0; ctx.Err() == nil; n++ {
		began := time.Now()
		m, err := w.start(fmt.Sprint("mortal ", n), "")
		if err != nil {
			w.check.t.Error(err)
			return
		}
		w.check.gap(m.label, began) // its local tier is empty
		end := time.AfterFunc(200*time.Millisecond+rand.N(time.Second), m.kill)
		for err == nil && ctx.Err() == nil {
			if random.IntN(10) > 0 {
				err = w.getFrom(m, w.keys[random.IntN(len(w.keys))])
			} else {
				err = w.invalidateBy(ctx, m, fed[random.IntN(len(fed))], log)
			}
		}
		end.Stop()
		m.end()
	}
}

// getFrom is like get, for an instance that may be killed.
func (w *world) getFrom(m *member, key string) error {
	q := w.check.ask(m, key)
	v, err := m.get(context.Background(), key)
	if err == nil {
		w.check.answer(q, v)
	}
	return err
}

func (w *world) invalidateBy(ctx context.Context, m *member, key string, log *changes) error {
	_, version, err := w.commit(ctx, key)
	if err != nil {
		return err
	}
	era := w.check.now()
	if err = m.invalidate(ctx, key, version); err == nil {
		w.wrote(era, m, key, version, nil)
		return nil
	}
	select {
	case log.next <- change{key, version}:
	case <-ctx.Done():
	}
	return err
}

// useOlder runs a process of the last release. Its reads are not checked, because it has known bugs, but
// other processes must read its writes correctly.
func (w *world) useOlder(ctx context.Context, random *rand.Rand) {
	m, err := w.start("older", *older)
	if err != nil {
		w.check.t.Error(err)
		return
	}
	defer m.end()
	for ctx.Err() == nil {
		key := w.keys[random.IntN(len(w.keys))]
		if random.IntN(5) > 0 {
			_, _ = m.get(ctx, key)
		} else {
			w.invalidate(ctx, m, key)
		}
		time.Sleep(time.Millisecond)
	}
}

// suspend stops an instance's process for longer than the staleness bound.
func (w *world) suspend(t testing.TB, length time.Duration) {
	if err := w.member.pause(); err != nil {
		t.Error(err)
	}
	time.Sleep(length)
	if err := w.member.resume(); err != nil {
		t.Error(err)
	}
}
