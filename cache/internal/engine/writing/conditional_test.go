package writing

import (
	"context"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/servertime"
)

// scripted is a store whose swaps have a fixed result.
type scripted struct {
	store.Store
	err         error
	mayApplyFor time.Duration
	applies     bool
}

func (s scripted) Swap(ctx context.Context, swaps []*store.Swap) {
	if s.applies {
		s.Store.Swap(ctx, swaps)
	}
	for _, swap := range swaps {
		swap.Err = s.err
		swap.MayApplyFor = s.mayApplyFor
	}
}

func TestChange_AppliesOnlyIfItsConditionHolds(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		for _, f := range []*fixture{newFixture(t, w, Authoritative), fixtureOf(t, w, w.LocalCache(Authoritative))} {
			f.has(f.change(Replace, "k", "replaced"), false, nil)
			f.has(f.changeRow(InTx(t.Context()), Add, NewRow("k", "added")), true, nil)
			f.has(f.change(Add, "k", "again"), false, nil)
			f.has(f.change(Replace, "k", "replaced"), true, nil)

			taken := f.change(Take, "k", "")
			f.has(taken, true, nil)
			Equal(t, "the value", Text(taken.Row), "replaced")
			Equal(t, "invalidated keys", f.Counters.Invalidated.Load(), 1)
			f.has(f.change(Take, "k", ""), false, nil)

			f.Put("missing", "")
			f.has(f.change(Add, "missing", "added"), true, nil)
		}
	})
}

func TestAdd_OfferIsStoredLikeALoad(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w)
		f.Invalidate("k")
		w.Sleep(time.Second) // so that the times differ from zero
		ctx, session := InSession(t.Context())
		f.has(f.changeRow(ctx, Add, NewRow("k", "v")), true, nil)

		row, stored := f.LocalRow("k"), f.Lookup("k")
		payload, _, _ := stored.Payload()
		Equal(t, "its origin", row.Origin, stored.Origin())
		Equal(t, "it is not zero", row.Origin != 0, true)
		Equal(t, "its digest", row.Digest, stored.Digest(payload))
		f.Near("its load", row.Loaded, 0)
		Equal(t, "the session's deadline", session.Until(), 0)
		f.Near("its expiry", row.Expires, DegradedTTL)
	})
}

func TestAdd_OnlyCopyIsStoredLikeASet(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, WithoutLoader)
		f.LeaveReplay("k")
		Is(t, f.set("k", "v"), nil)
		f.has(f.change(Take, "k", ""), true, nil)
		f.has(f.change(Add, "k", "v"), true, nil)
		f.LeaveReplay("k")
		Equal(t, "after a failover", f.Stored("k"), "v")

		f.has(f.change(Take, "k", ""), true, nil)
		Equal(t, "the delete is pending after a Take", f.Pending.Has(f.Address("k").Physical), false)

		local := fixtureOf(t, w, w.LocalCache(WithoutLoader))
		Is(t, local.Invalidator.InvalidateAll(t.Context()), nil)
		local.has(local.change(Add, "k", "v"), true, nil)
		Equal(t, "without Redis", local.Stored("k"), "v")
	})
}

func TestAdd_OfferYieldsToAnythingThatMayBeNewer(t *testing.T) {
	expired := func(text string) func(*fixture) {
		return func(f *fixture) {
			f.Put("k", text)
			f.w.Sleep(TTL + time.Second)
		}
	}
	for name, test := range map[string]struct {
		text    string
		prepare func(*fixture)
		applied bool
	}{
		"nothing":                  {"v@2", func(*fixture) {}, true},
		"a load":                   {"v@2", func(f *fixture) { f.Lease(store.LeaseToRead, "k") }, false},
		"a newer release":          {"v@2", func(f *fixture) { f.w.Cache(WithSchema(1)).Put("k", "v") }, false},
		"an expired lower version": {"v@2", expired("v@1"), true},
		"an expired higher one":    {"v@2", expired("v@3"), false},
		"that, without a version":  {"v", expired("v@3"), true},
		"an invalidated higher one": {"v@2", func(f *fixture) {
			f.Put("k", "v@3|red")
			f.Process.InvalidateTag("red")
			f.w.Sleep(TTL + time.Second)
		}, true},
		"a recent invalidation":     {"v@2", func(f *fixture) { f.Invalidate("k") }, false},
		"a recent one of its tag":   {"v@2|red", func(f *fixture) { f.Process.InvalidateTag("red") }, false},
		"a value that is too large": {TooLarge, func(*fixture) {}, false},
		"a lost race":               {"v@2", func(f *fixture) { f.Store = scripted{Store: f.Store, err: store.ErrChanged} }, false},
	} {
		Case(t, name, func(t *testing.T, w *World) {
			f := newFixture(t, w, Versioned, Tagged, Stale, Lagging, WithoutLocal)
			w.Sleep(2 * Lag)
			test.prepare(f)
			f.has(f.change(Add, "k", test.text), test.applied, nil)
		})
	}
}

func TestAdd_OnlyCopyIgnoresReplicaLag(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, WithoutLoader, Lagging)
		f.Invalidate("k")
		f.has(f.change(Add, "k", "v"), true, nil)
	})
}

func TestChange_TagInvalidatedMeanwhileDeclinesAnOfferButRepeatsAWrite(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		add := func(key string, options ...Option) *Change {
			f := newFixture(t, w, append(options, Tagged)...)
			tags := f.Values.Tags
			f.Values.Tags = func(row *base.Row) []string {
				f.Values.Tags = tags
				f.Process.InvalidateTag("red")
				return tags(row)
			}
			return f.change(Add, key, "v|red")
		}
		Equal(t, "an offer", add("a").Applied, false)
		Equal(t, "a write", add("b", WithoutLoader).Applied, true)
	})
}

func TestChange_FailsWithTheReason(t *testing.T) {
	swapFails := func(err error) func(*fixture) {
		return func(f *fixture) { f.Store = scripted{Store: f.Store, err: err} }
	}
	for name, test := range map[string]struct {
		option  Option
		text    string
		prepare func(*fixture)
		want    error
	}{
		"a closed cache":      {WithoutLoader, "v", (*fixture).SetStopped, base.ErrClosed},
		"an outage":           {WithoutLoader, "v", func(f *fixture) { f.w.Down() }, base.ErrUnavailable},
		"a failing codec":     {func(s *Setup) { WithoutLoader(s); FailingEncode(s) }, "v", func(*fixture) {}, base.ErrCodec},
		"a failing tag hook":  {Tagged, "v|", func(*fixture) {}, errNotAdmitted},
		"a large value":       {WithoutLoader, TooLarge, func(*fixture) {}, errNotAdmitted},
		"a newer release":     {WithoutLoader, "v", func(f *fixture) { f.w.Cache(WithSchema(1)).Put("k", "v") }, store.ErrNewer},
		"a failed swap":       {WithoutLoader, "v", swapFails(ErrInjected), base.ErrUnavailable},
		"a failed offer":      {Stale, "v", swapFails(ErrInjected), base.ErrUnavailable},
		"a swap with a newer": {WithoutLoader, "v", swapFails(store.ErrNewer), base.ErrNotKept},
		"endless contention":  {WithoutLoader, "v", swapFails(store.ErrChanged), errContended},
		"Close between attempts": {WithoutLoader, "v", func(f *fixture) {
			swapFails(store.ErrWriting)(f)
			f.Spy().After("Swap", f.SetStopped)
		}, base.ErrClosed},
	} {
		Case(t, name, func(t *testing.T, w *World) {
			f := newFixture(t, w, test.option)
			test.prepare(f)
			f.has(f.change(Add, "k", test.text), false, test.want)
		})
	}
}

func TestChange_CancellationMattersOnlyIfTheReadHasFailed(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, WithoutLoader)
		f.Put("k", "v")
		spy := f.Spy()
		ctx, cancel := context.WithCancel(t.Context())
		spy.Before("Read", cancel)
		f.has(f.changeRow(ctx, Add, NewRow("k", "v")), false, context.Canceled)

		ctx, cancel = context.WithCancel(t.Context())
		spy.After("Read", cancel)
		f.has(f.changeRow(ctx, Add, NewRow("k", "v")), false, nil)
	})
}

func TestChange_FirstAttemptsDoNotPause(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, WithoutLoader)
		f.Store = scripted{Store: f.Store, err: store.ErrChanged}
		spy := f.Spy()
		call := Start(t, func() *Change { return f.change(Add, "k", "v") })
		Equal(t, "attempts", spy.Calls("Swap"), promptAttempts)
		w.Sleep(LeaseTTL + WriteBudget + maxPause)
		Is(t, call.Result().Err, errContended)
	})
}

func TestChange_SwapInDoubtEvictsAgainWhenItCanNoLongerApply(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, WithoutLoader)
		f.Put("k", "old")
		shared := f.Store
		f.Store = scripted{Store: shared, err: ErrInjected, mayApplyFor: time.Second}
		f.has(f.change(Replace, "k", "new"), false, base.ErrUnknown)
		f.Copy("k", "old")
		w.Sleep(time.Second)
		Equal(t, "the copy", f.LocalRow("k"), nil)

		f.Store = scripted{Store: shared, err: store.ErrUnpublished, applies: true}
		f.has(f.change(Replace, "k", "new"), true, store.ErrUnpublished)
	})
}

func TestReplace_KeepsTheExpiryUnlessTheValueHasItsOwn(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, WithoutLoader)
		hooked := newFixture(t, w, WithoutLoader, func(s *Setup) { s.Values.TTLFor = func(*base.Row) time.Duration { return TTL } })
		left := func(c *Change) servertime.Client {
			f.has(c, true, nil)
			return f.Now().Add(f.Lookup("k").TTL())
		}
		f.Put("k", "v")
		w.Sleep(TTL / 2)
		f.Near("a plain value", left(f.change(Replace, "k", "v")), TTL/2)
		f.Near("with a deadline", left(f.changeRow(t.Context(), Replace, f.until(TTL/4, "k", "v"))), TTL/4)
		f.Near("with TTLFor", left(hooked.change(Replace, "k", "v")), TTL)
	})
}

func TestChange_DeadlineThatPassesDuringTheEncodingCounts(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, WithoutLoader, func(s *Setup) {
			encode := s.Values.Encode
			s.Values.Encode = func(row *base.Row) ([]byte, error) {
				time.Sleep(time.Second)
				return encode(row)
			}
		})
		f.has(f.changeRow(t.Context(), Add, f.until(time.Second, "k", "v")), false, nil)
		f.Put("k", "old")
		f.has(f.changeRow(t.Context(), Replace, f.until(time.Second, "k", "v")), true, nil)
		Equal(t, "the entry", f.Stored("k"), None)
	})
}

func TestReplace_RefusesALowerVersion(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		f := newFixture(t, w, WithoutLoader, Versioned)
		f.Put("k", "v@2")
		f.has(f.change(Replace, "k", "v@1"), false, store.ErrOlder)
		f.has(f.change(Replace, "k", "again@2"), true, nil)
	})
}

func TestReplace_CountsAsOverwrittenOnlyIfThatHidesNothing(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		// after returns the value after a Replace that another one overtakes.
		after := func(deadline time.Duration, options ...Option) string {
			options = append(options, WithoutLoader)
			f, other := newFixture(t, w, options...), newFixture(t, w, options...)
			Is(t, f.set("k", "old"), nil)
			f.Spy().Before("Swap", func() {
				other.has(other.changeRow(t.Context(), Replace, other.until(TTL/2, "k", "other")), true, nil)
			})
			f.has(f.changeRow(t.Context(), Replace, f.until(deadline, "k", "mine")), true, nil)
			return f.Stored("k")
		}
		Equal(t, "a plain value", after(TTL), "other")
		Equal(t, "a versioned one", after(TTL, Versioned), "mine")
		Equal(t, "a delete", after(-time.Second), None)
	})
}
