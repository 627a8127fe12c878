package validity

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/servertime"
)

// busBackend is a backend whose bus a test controls.
type busBackend struct {
	store.Memory
	state store.BusState
}

func (b *busBackend) BusState() store.BusState { return b.state }

// epochStore is a store that has only an epoch.
type epochStore struct {
	store.Store
	epoch     uint64 // 0 makes reads fail
	err       error  // of AdvanceEpoch
	reads     int
	meanwhile func() // runs during the next call
}

func (s *epochStore) interrupt() {
	if do := s.meanwhile; do != nil {
		s.meanwhile = nil
		do()
	}
}

func (s *epochStore) Epoch(ctx context.Context, tags store.CatchUp) (uint64, bool) {
	s.reads++
	epoch := s.epoch
	s.interrupt()
	if tags != nil && tags(ctx) != nil {
		return 0, false
	}
	return epoch, epoch != 0
}

func (s *epochStore) AdvanceEpoch(context.Context, store.Sender, bool) (uint64, error) {
	s.interrupt()
	return s.epoch, s.err
}

const trust = time.Second

// epochTest is the state of a cache whose store has the epoch 10.
type epochTest struct {
	*Epochs
	t     *testing.T
	scope *Scope
	store *epochStore
}

func withEpochs(t *testing.T, bus store.BusState, trust time.Duration, test func(e epochTest)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		scope := NewScope(&busBackend{state: bus}, servertime.NewClock(), new(local.Generations), nil, trust)
		s := &epochStore{epoch: 10}
		scope.Epochs.Store = s
		test(epochTest{Epochs: &scope.Epochs, t: t, scope: scope, store: s})
	})
}

func (e epochTest) fetch() (generation uint32, epoch uint64) { return e.Fetch(e.t.Context(), nil) }

func (e epochTest) wantCached(want uint64) {
	e.t.Helper()
	if generation, got := e.Current(); got != want || generation != e.Local.Now() {
		e.t.Errorf("the cached epoch is %d in generation %d, want %d in %d", got, generation, want, e.Local.Now())
	}
}

// wantEffect checks what an event does to the local entries: "none", "unverified" or "invalidated".
func (e epochTest) wantEffect(want string, event func()) {
	e.t.Helper()
	before := e.Local.Now()
	event()
	got := "none"
	if e.Local.InvalidatedSince(before) {
		got = "invalidated"
	} else if e.Local.Now() != before {
		got = "unverified"
	}
	if got != want {
		e.t.Errorf("the effect on local entries is %s, want %s", got, want)
	}
}

func TestEpoch_IsCachedOnlyWhileChangesWouldBeNoticed(t *testing.T) {
	for name, test := range map[string]struct {
		bus          store.BusState
		trust        time.Duration
		first, later uint64
	}{
		"live bus":               {store.BusLive, trust, 10, 10},
		"bus down":               {store.BusDown, trust, 0, 0},
		"no bus":                 {store.BusDisabled, trust, 10, 0},
		"no bus, no local cache": {store.BusDisabled, 0, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			withEpochs(t, test.bus, test.trust, func(e epochTest) {
				time.Sleep(time.Hour)
				e.store.meanwhile = func() { time.Sleep(trust / 2) } // the trust counts from the request
				e.wantEffect("none", func() { e.fetch() })
				e.wantCached(test.first)
				time.Sleep(trust / 2)
				e.wantCached(test.later)
			})
		})
	}
}

func TestEpoch_EventsDiscardTheCachedOne(t *testing.T) {
	withEpochs(t, store.BusLive, trust, func(e epochTest) {
		for effect, event := range map[string]func(){"unverified": e.SetUnverified, "invalidated": e.Invalidate} {
			e.fetch()
			e.wantEffect(effect, event)
			e.wantCached(0)
		}

		e.fetch()
		e.wantEffect("none", func() { e.Observe(10) })
		e.wantCached(10)
		e.wantEffect("invalidated", func() { e.Observe(11) })
		e.wantCached(0)
		if e.Seen() != 11 {
			e.t.Errorf("has seen %d", e.Seen())
		}
	})
}

func TestEpoch_NeverGoesBack(t *testing.T) {
	withEpochs(t, store.BusLive, trust, func(e epochTest) {
		e.fetch()
		e.store.epoch = 12
		e.wantEffect("invalidated", func() { e.fetch() })
		e.store.epoch = 5
		e.wantEffect("none", func() { e.fetch() })
		e.wantCached(12)
		e.Advance(e.t.Context(), nil, false)
		e.wantCached(12)
	})
}

// A read that has only discovered a new epoch continues in the new generation. After any other event, it is superseded.
func TestEpoch_ReadContinuesOnlyAfterDiscoveries(t *testing.T) {
	for name, test := range map[string]struct {
		before, during func(*Epochs)
		continues      bool
	}{
		"nothing":                   {nil, func(*Epochs) {}, true},
		"two discoveries":           {nil, func(e *Epochs) { e.Observe(11); e.Observe(12) }, true},
		"a discovery after a gap":   {(*Epochs).SetUnverified, func(e *Epochs) { e.Observe(11) }, true},
		"a gap":                     {nil, (*Epochs).SetUnverified, false},
		"a gap and a discovery":     {nil, func(e *Epochs) { e.SetUnverified(); e.Observe(11) }, false},
		"a discovery and a message": {nil, func(e *Epochs) { e.Observe(11); e.Invalidate() }, false},
	} {
		t.Run(name, func(t *testing.T) {
			withEpochs(t, store.BusLive, trust, func(e epochTest) {
				e.fetch()
				if test.before != nil {
					test.before(e.Epochs)
				}
				e.store.epoch = 20
				e.store.meanwhile = func() { test.during(e.Epochs) }
				generation, epoch := e.fetch()
				_, cached := e.Current()
				if epoch != 20 || (generation == e.Local.Now()) != test.continues || (cached == 20) != test.continues {
					e.t.Errorf("epoch %d in generation %d of %d, cached %d", epoch, generation, e.Local.Now(), cached)
				}
			})
		})
	}
}

func TestEpoch_AdvanceInvalidatesWhateverItsResult(t *testing.T) {
	for name, test := range map[string]struct {
		bus          store.BusState
		result       epochStore
		gap          bool
		seen, cached uint64
	}{
		"confirmed":      {store.BusLive, epochStore{epoch: 11}, false, 11, 11},
		"failed":         {store.BusLive, epochStore{epoch: 11, err: errors.New("no majority")}, false, 10, 0},
		"Redis is full":  {store.BusLive, epochStore{}, false, 10, 0},
		"during a gap":   {store.BusLive, epochStore{epoch: 11}, true, 11, 0},
		"the bus is out": {store.BusDown, epochStore{epoch: 11}, false, 11, 0},
	} {
		t.Run(name, func(t *testing.T) {
			withEpochs(t, test.bus, trust, func(e epochTest) {
				e.fetch()
				*e.store = test.result
				if test.gap {
					e.store.meanwhile = e.SetUnverified
				}
				e.wantEffect("invalidated", func() {
					if epoch, err := e.Advance(e.t.Context(), nil, false); epoch != test.result.epoch || err != test.result.err {
						e.t.Errorf("got %d, %v", epoch, err)
					}
				})
				e.wantCached(test.cached)
				if e.Seen() != test.seen {
					e.t.Errorf("has seen %d", e.Seen())
				}
			})
		})
	}
}

func TestEpoch_PollReadsOnlyAfterAChange(t *testing.T) {
	for name, test := range map[string]struct {
		stored, seen uint64
		effect       string
		reads        int
	}{
		"unchanged":            {10, 10, "none", 0},
		"the poll is outdated": {0, 9, "none", 0},
		"lost":                 {0, 10, "invalidated", 1},
		"set back":             {5, 10, "none", 1},
		"advanced":             {11, 10, "invalidated", 1},
	} {
		t.Run(name, func(t *testing.T) {
			withEpochs(t, store.BusLive, trust, func(e epochTest) {
				e.fetch()
				*e.store = epochStore{epoch: test.stored}
				e.wantEffect(test.effect, func() { e.Reconcile(e.t.Context(), test.stored, test.seen) })
				if e.store.reads != test.reads {
					e.t.Errorf("%d reads", e.store.reads)
				}
			})
		})
	}
}

func TestScope_ReadsTheEpochIfItIsUnknownOrMustBeTheLatest(t *testing.T) {
	withEpochs(t, store.BusLive, trust, func(e epochTest) {
		e.SetUnverified()
		for _, step := range []struct {
			latest       bool
			stored, want uint64
			reads        int
		}{{false, 0, 0, 1}, {false, 10, 10, 2}, {false, 11, 10, 2}, {true, 11, 11, 3}} {
			e.store.epoch = step.stored
			now, epoch := e.scope.Fetch(e.t.Context(), step.latest)
			if epoch != step.want || e.store.reads != step.reads || now.TagsSynced != (epoch != 0) || now.Stamp.Cache != e.Local.Now() {
				e.t.Errorf("%+v: got %+v and %d after %d reads", step, now, epoch, e.store.reads)
			}
		}

		e.scope.Keys.Bump(7)
		if now, epoch := e.scope.Snapshot(7); now.Stamp != e.scope.Now(7) || epoch != 11 {
			e.t.Errorf("the snapshot is %+v with epoch %d", now, epoch)
		}
	})
}
