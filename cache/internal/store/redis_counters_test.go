package store

import (
	"slices"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

func TestInterpret_CountsEachUnusableFrameOnce(t *testing.T) {
	want := map[verdict]counts{
		isNewer:       {"NewerSchema": 1},
		isOtherFields: {"NewerSchema": 1},
		isInvalidated: {"InvalidFrames": 1},
		isBroken:      {"BadFrames": 1},
		isForeign:     {"ForeignFrames": 1},
		isOtherType:   {"OtherShapes": 1},
	}
	states := map[verdict]State{isEntry: StateFound, isLease: StateLeased, isWriting: StateWriting, isNewer: StateNewer, isOtherFields: StateNewer}

	s := newTestStore(t, nil)
	for _, c := range storedCases(s, servertime.FromWall(time.Now())) {
		var f frame.Frame
		v := s.judge(&f, s.parse(&f, c.key, c.raw), c.key, c.epoch, c.companionOf)
		r := &Request{Physical: c.key, Epoch: c.epoch, companionOf: c.companionOf}
		s.interpret(r, c.key, c.raw)

		s.counted(c.name, want[v])
		state, usable := states[v]
		if !usable {
			state = StateMiss
		}
		s.is(r, state, c.name)
		if rejected := r.reject != ""; rejected != (v == isBroken || v == isForeign) {
			t.Errorf("%s: the lease script is told to replace it: %t", c.name, rejected)
		}
	}
}

func TestSwap_CountsOnlyStoredValuesAsFills(t *testing.T) {
	s := newTestStore(t, nil)
	swap := func(read *Request, entry *local.Entry, want error) {
		t.Helper()
		w := &Swap{Fill: Fill{Request: read, Entry: entry, Payload: []byte("value"), TTL: time.Minute}}
		s.Swap(t.Context(), []*Swap{w})
		if w.Err != want {
			t.Fatalf("error %v, want %v", w.Err, want)
		}
	}

	absent := s.read("k")
	swap(absent, &local.Entry{Origin: frame.NewWrittenOrigin()}, nil)
	s.counted("an Add", counts{"Fills": 1})
	swap(absent, &local.Entry{Origin: frame.NewWrittenOrigin()}, ErrChanged)
	s.counted("a lost race", nil)
	swap(s.read("k"), nil, nil)
	s.counted("a Take", nil)
}

func TestRunScripts_CountsEachFailedScript(t *testing.T) {
	s := newTestStore(t, nil)
	lease := s.is(s.ask(LeaseToRead, "k"), StateGranted, "an absent key")
	var failed []string
	s.redis.CountError = func(_ error, command string) { failed = append(failed, command) }

	ctx := t.Context()
	held := lease.Granted.Held()
	withoutTTL := renewScript.Command(ctx, held.key, held.token.Text())
	valid := renewScript.Command(ctx, held.key, held.token.Text(), s.leaseMillis)
	if err := s.redis.runScripts(ctx, []*transport.Command{withoutTTL, valid}); err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(failed, []string{withoutTTL.Label()}) {
		t.Errorf("counted errors of %q", failed)
	}
}
