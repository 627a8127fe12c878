package transport

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// LargeBytes is the size above which a value that could not be read within the budget is left
	// alone.
	LargeBytes = 1 << 20
	// largeFor is how long it is left alone, before it is tried again.
	largeFor = 30 * time.Second
	// muchBytes is how much a trip carries that may take its whole budget though the node is well.
	muchBytes = 256 << 10
	// mostLarge bounds the keys that are remembered.
	mostLarge = 1000
	// maxProbes bounds the concurrent length probes. A large value also delays the round trips next to its own,
	// and any of them can time out first.
	maxProbes = 4
	// lengthBudget is the least time that a server has to tell lengths: it may be busy with the
	// large value that was asked for before, and nobody waits.
	lengthBudget = time.Second
)

// large are the keys of a queue whose values take longer to read than the budget. A read of one
// ends its connection, delays all that travel with it, and looks like a failing node. So when a trip
// of reads has taken its budget, the lengths of its values are asked for: what is large is not read
// for a while, and that the node has told them says that it is well.
type large struct {
	some atomic.Bool // whether there is anything to look for; guarded by mu for writing

	mu     sync.Mutex
	until  map[string]time.Time // guarded by mu
	probes []*lengthProbe       // guarded by mu
}

// lengthProbe is a request for the value lengths of a round trip that timed out. Reads of its keys wait
// for it, because they would time out again and fail the other calls in their round trip.
type lengthProbe struct {
	keys  map[string]struct{}
	ended chan struct{}
}

// startProbe registers a probe. It returns nil if running ones cover all the keys, or too many are running.
func (l *large) startProbe(keys []string) *lengthProbe {
	l.mu.Lock()
	defer l.mu.Unlock()
	uncovered := func(key string) bool {
		return !slices.ContainsFunc(l.probes, func(q *lengthProbe) bool { return q.has(key) })
	}
	if len(l.probes) == maxProbes || !slices.ContainsFunc(keys, uncovered) {
		return nil
	}
	q := &lengthProbe{keys: make(map[string]struct{}, len(keys)), ended: make(chan struct{})}
	for _, key := range keys {
		q.keys[key] = struct{}{}
	}
	l.probes = append(l.probes, q)
	l.some.Store(true)
	return q
}

func (p *lengthProbe) has(key string) bool {
	_, ok := p.keys[key]
	return ok
}

// endProbe releases the reads that wait for a probe.
func (l *large) endProbe(q *lengthProbe) {
	l.mu.Lock()
	defer l.mu.Unlock()
	close(q.ended)
	l.probes = slices.DeleteFunc(l.probes, func(open *lengthProbe) bool { return open == q })
	l.some.Store(len(l.until) > 0 || len(l.probes) > 0)
}

// probesFor returns the running probes that contain any of the keys.
func (l *large) probesFor(keys []string) (open []*lengthProbe) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, q := range l.probes {
		if slices.ContainsFunc(keys, q.has) {
			open = append(open, q)
		}
	}
	return open
}

// await waits for the running probes of any of the keys, until ctx or the budget ends. A node that
// does not report lengths within the budget is failing.
func (q *queue) await(ctx context.Context, keys []string) error {
	open := q.large.probesFor(keys)
	if len(open) == 0 {
		return nil
	}
	began := time.Now()
	timer := time.NewTimer(q.budget)
	defer timer.Stop()
	for _, probe := range open {
		select {
		case <-probe.ended:
		case <-timer.C:
			q.breaker.record(began, keys[0], ErrBudget)
			return ErrBudget
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// has reports whether a key is not to be read now.
func (l *large) has(key string) bool {
	if !l.some.Load() {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	until, ok := l.until[key]
	if ok && time.Now().After(until) {
		delete(l.until, key)
		l.some.Store(len(l.until) > 0 || len(l.probes) > 0)
		return false
	}
	return ok
}

func (l *large) add(key string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.until == nil {
		l.until = make(map[string]time.Time)
	}
	if now := time.Now(); len(l.until) >= mostLarge {
		maps.DeleteFunc(l.until, func(_ string, until time.Time) bool { return now.After(until) })
	}
	if len(l.until) < mostLarge {
		l.until[key] = time.Now().Add(largeFor)
		l.some.Store(true)
	}
}

// checkLarge asks for the lengths of what a trip could not read in time.
func (q *queue) checkLarge(keys []string) {
	probe := q.large.startProbe(keys)
	if probe == nil {
		return
	}
	if !q.group.Go(func() {
		defer q.large.endProbe(probe)
		lengths, err := q.lengths(keys)
		if err != nil {
			return
		}
		all := int64(0)
		for i, n := range lengths {
			if n > LargeBytes {
				q.large.add(keys[i])
			}
			all += n
		}
		if all >= muchBytes { // that is why it took so long
			q.breaker.record(time.Now(), "", nil)
		}
	}) {
		q.large.endProbe(probe)
	}
}

// lengths asks for the lengths of some values. A user who may not use STRLEN learns only which are large:
// the rights that 778e61a asked for do not have it.
func (q *queue) lengths(keys []string) (lengths []int64, err error) {
	ctx := context.Background()
	lengths = make([]int64, len(keys))
	cmds := make([]*Command, len(keys))
	for i, key := range keys {
		cmds[i] = NewCommand(ctx, "strlen", key)
	}
	if err := q.patient.Do(ctx, cmds...); err != nil {
		return nil, err
	}
	if Classify(cmds[0].Err()) != Denied {
		for i, cmd := range cmds {
			lengths[i], _ = cmd.Int64()
		}
		return lengths, nil
	}
	for i, key := range keys {
		cmds[i] = NewCommand(ctx, "getrange", key, LargeBytes, LargeBytes)
	}
	if err := q.patient.Do(ctx, cmds...); err != nil {
		return nil, err
	}
	for i, cmd := range cmds {
		if last, _ := cmd.Text(); last != "" {
			lengths[i] = LargeBytes + 1
		}
	}
	return lengths, nil
}

// getSmall is getMany where some keys may be large: those get that error, and the others are read.
func (q *queue) getSmall(ctx context.Context, keys []string, each int64, reads []Read) error {
	if err := q.await(ctx, keys); err != nil {
		return err
	}
	var small []string
	var at []int
	for i, key := range keys {
		if q.large.has(key) {
			reads[i].Err = ErrTooLarge
		} else {
			small, at = append(small, key), append(at, i)
		}
	}
	if len(small) == 0 {
		return nil
	}
	own := make([]Read, len(small))
	if err := q.getAll(ctx, small, each, own); err != nil {
		return err
	}
	for i, read := range own {
		reads[at[i]] = read
	}
	return nil
}
