package reading

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
	"github.com/go-nearside/nearside/cache/internal/loadlimit"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/servertime"
)

func (f *fixture) staleAnswers(why base.Why) uint64 {
	return f.Counters.Stale[slices.Index(base.StaleReasons[:], why)].Load()
}

func TestStale_ReplacesAFailureAndIsKeptBriefly(t *testing.T) {
	for why, err := range map[base.Why]error{base.WhyFailed: ErrInjected, base.WhyTimeout: context.DeadlineExceeded, base.WhyOverloaded: loadlimit.ErrOverloaded} {
		Case(t, string(why), func(t *testing.T, w *World) {
			f := newFixture(t, w, Stale)
			w.Sleep(time.Second) // so that the times differ from zero
			origin := f.Put("k", "old").Origin
			w.Sleep(TTL + time.Second)
			w.FailLoads(err)

			a := f.is(f.get("k"), "stale old from redis, "+string(why))
			Equal(t, "counted", f.staleAnswers(why), 1)
			Equal(t, "recorded ages", f.Process.Recorded.Points(t)["nearside.cache.age{nearside.cache.name=c,nearside.stale=true}"], 1)
			f.Near("the end of sharing", a.shareUntil, StaleTTL-time.Second)

			row := f.LocalRow("k")
			f.is(new(LocalAnswer(row)), "stale old from local, "+string(why))
			Equal(t, "the origin of the copy", row.Origin, origin)
			Equal(t, "it has a cost", f.Local.Bytes() > 1, true)
			f.Near("its load", row.Loaded, -TTL-time.Second)
			f.Near("its expiry", row.Expires, RetryAfter)
		})
	}
}

func TestStale_ServesTheLaterOfBothTiers(t *testing.T) {
	for name, test := range map[string]struct {
		options []Option
		prepare func(*fixture)
		want    string
	}{
		"only in Redis, no local tier": {[]Option{WithoutLocal}, func(f *fixture) { f.Put("k", "stored") }, "stored from redis"},
		"only a copy": {nil, func(f *fixture) {
			f.Copy("k", "copy")
			f.Lose("k")
		}, "copy from local"},
		"a later entry": {nil, func(f *fixture) {
			f.Copy("k", "copy")
			f.w.Sleep(time.Second)
			f.Put("k", "stored")
		}, "stored from redis"},
		"a later copy": {nil, func(f *fixture) {
			f.Copy("k", "copy").Loaded += servertime.Client(time.Second)
			f.Put("k", "stored")
		}, "copy from local"},
	} {
		Case(t, name, func(t *testing.T, w *World) {
			f := newFixture(t, w, append(test.options, Stale)...)
			test.prepare(f)
			w.Sleep(TTL + time.Second)
			w.FailLoads(ErrInjected)
			arrived := f.Verifier.LastTicket()
			a := f.is(f.get("k"), "stale "+test.want+", failed")
			Equal(t, "the ticket is from after the caller's arrival", a.ticket > arrived, true)
		})
	}
}

func TestStale_IsNotServedIfItMayBeInvalid(t *testing.T) {
	for name, test := range map[string]struct {
		origin uint64
		during func(*fixture)
	}{
		"an invalidation": {during: func(f *fixture) { f.Invalidate("k") }},
		"a gap":           {during: func(f *fixture) { f.Validity.Epochs.SetUnverified() }},
		"another origin":  {origin: 7, during: func(*fixture) {}},
		"a later copy of a superseded read": {during: func(f *fixture) {
			f.Invalidate("k")
			f.Copy("k", "new")
		}},
	} {
		Case(t, name, func(t *testing.T, w *World) {
			f := newFixture(t, w, Stale)
			f.expire("k", "old")
			w.FailLoads(ErrInjected)
			release := w.HoldLoad()
			call := f.startWith(t.Context(), &Plan{Loader: f.Loader, Origin: test.origin}, "k")
			test.during(f)
			release()
			Is(t, call.Result().Err, ErrInjected)
		})
	}
}

func TestStale_NeedsThePolicyAndADecodableValue(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		without := newFixture(t, w)
		without.Copy("fresh", "v")
		without.Lose("fresh")
		w.FailLoads(ErrInjected)
		Is(t, without.get("fresh").Err, ErrInjected)

		newFixture(t, w, Stale).expire("k", "old")
		f := newFixture(t, w, Stale, FailingDecode)
		Is(t, f.get("k").Err, ErrInjected)
		Equal(t, "decode errors", f.Counters.DecodeErrors.Load(), 1)
	})
}

func TestStale_UsesTheTimeFromTheLeaseIfTheReadHadNone(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, Stale, WithoutLocal)
		f.expire("k", "old")
		f.Client.Clock.Forget()
		w.FailLoads(ErrInjected)
		f.is(f.get("k"), "stale old from redis, failed")
	})
}

func TestStale_UnverifiedCopyNeedsFallbackStaleAndIsNotKept(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		with, without := newFixture(t, w, Stale, fallbackStale), newFixture(t, w, Stale)
		without.Copy("k", "old")
		with.expire("k", "old")
		for _, f := range []*fixture{with, without} {
			f.Process.SetBus(store.BusDown)
			f.Validity.Epochs.SetUnverified()
		}
		w.Down()
		w.FailLoads(ErrInjected)

		with.is(with.get("k"), "stale old from local, redis")
		Equal(t, "the copy", with.LocalRow("k"), nil)
		Is(t, without.get("k").Err, ErrInjected)
	})
}

func TestStale_FirstAbandonedLoadDoesNotCountAsAFailure(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, Stale)
		f.expire("k", "old")
		for _, want := range []string{None, "old"} {
			ctx, cancel := context.WithCancel(t.Context())
			w.HoldLoad()
			f.startWith(ctx, f.plan(), "k")
			cancel()
			w.Sleep(time.Millisecond)
			Equal(t, "the local hit", Text(f.LocalRow("k")), want)
		}
	})
}

func TestSoftTimeout_LoadOutlivesItsCallers(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, Stale, withSoftTimeout)
		f.Put("k", "old")
		w.Sleep(TTL + time.Second)
		w.FailLoads(ErrInjected)
		release := w.HoldLoad()
		call := Start(t, func() *Op { return f.read(t.Context(), f.plan(), "k")[0] })
		w.Sleep(softTimeout)

		op := call.Result()
		f.is(op.Result, "stale old from redis, slow")
		f.is(f.get("k"), "stale old from redis, slow")
		Equal(t, "the copy during the load", f.LocalRow("k"), nil)
		Is(t, op.group.Context.Err(), nil)

		release()
		Equal(t, "the copy after its failure", Text(f.LocalRow("k")), "old")
		Equal(t, "stale answers", [2]uint64{f.staleAnswers(base.WhySlow), f.staleAnswers(base.WhyFailed)}, [2]uint64{1, 0})
		Is(t, op.group.Context.Err(), context.Canceled)
	})
}
