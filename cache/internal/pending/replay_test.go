package pending

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/servertime"
)

func TestReplay_RepeatsOwnWritesWithTheirCutoffs(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.submit("deleted")
		f.wrote("written", 7)
		f.Confirm("removed nothing", f.Next(), store.Removal{})
		f.forget()

		f.Replay(0)
		checkPending(f.t, f.Queue, true, "deleted", "written")
		f.wantSoon("send deleted@100 written@7")
		f.wantIdle()
		if f.Replayed.Load() != 2 || f.ReplayOverflows.Load() != 0 {
			f.t.Errorf("%d replayed, %d overflows", f.Replayed.Load(), f.ReplayOverflows.Load())
		}
	})
}

func TestReplay_RepeatsOnlyWhatTheDataMayLack(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.wrote("saved", 7)
		snapshot := f.now()
		f.wrote("lost", 8)
		time.Sleep(retention / 2) // the length of the outage does not matter
		f.Replay(snapshot)
		f.wantSoon("send lost@8")
	})
}

// The key was absent only because Redis had lost its value, which may return with the time of another clock.
func TestReplay_OfAnAbsentKeyListsTheValueThatWasLastWritten(t *testing.T) {
	for name, test := range map[string]struct {
		next store.Removal
		id   servertime.Server
	}{
		"it found nothing":        {store.Removal{Extent: store.UpToTime(20)}, 10},
		"it found another value":  {store.Removal{Extent: store.UpToTime(20), ID: 15}, 15},
		"its reply was overtaken": {store.Removal{Extent: store.UpToTime(5)}, 0},
		"it has the same time":    {store.Removal{Extent: store.UpToTime(9)}, 0},
	} {
		withFixture(t, func(f *fixture) {
			f.Authoritative = true
			f.Heard("k", at(9))
			f.Heard("other", at(12))
			snapshot := f.now()
			f.Heard("k", test.next)

			lost, _ := f.recent.beginReplay(snapshot)
			var want []byte
			if test.id != 0 {
				want = store.AppendID(nil, test.id)
			}
			if got := f.replayRecords(lost)["k"].cutoff.IDs; got != string(want) {
				f.t.Errorf("%s: the ids are %x, want %x", name, got, want)
			}
		})
	}
}

func TestReplay_SparesAKeyThatWasKeptAfterItsRemoval(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.wrote("kept", 7)
		f.Keep("kept")
		f.Replay(0)
		if f.Replaying() {
			f.t.Error("there is a replay without keys")
		}

		f.Keep("removed")
		f.wrote("removed", 8)
		f.Replay(0)
		if !f.Replaying() {
			f.t.Error("the replay has ended before it was sent")
		}
		f.wantSoon("send removed@8")
		f.wantIdle()
	})
}

func TestReplay_IsRepeatedIfRedisLosesItToo(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.wrote("a", 7)
		beforeReplay := f.now()
		f.Replay(0)
		f.wantSoon("send a@7")
		f.wantIdle()

		f.Replay(beforeReplay)
		f.wantSoon("send a@7")
		f.wantIdle()
		f.Replay(f.now())
		f.wantIdle()
	})
}

func TestReplay_DoesNotProlongARemoval(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.wrote("own", 7)
		f.Heard("heard", at(8))
		time.Sleep(retention - time.Minute)
		f.Replay(0)
		f.wantSoon("send own@7", "claim", "send heard@8", "announce heard@8")

		time.Sleep(time.Minute)
		f.Replay(0)
		f.wantIdle()
		if f.recent.size() > 0 {
			f.t.Error("the removals are still remembered")
		}
	})
}

func TestReplay_ListsEveryValueThatAKeyHasLost(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.Heard("a", store.Removal{Extent: store.UpToTime(7), ID: 3})
		f.Confirm("a", f.Next(), store.Removal{Extent: store.UpToTime(9), ID: 8})
		f.Replay(0)
		_, cutoff := f.Newest("a")
		if want := store.AppendID(store.AppendID(nil, 3), 8); cutoff.IDs != string(want) {
			f.t.Errorf("the ids are %q, want %q", cutoff.IDs, want)
		}
		f.wantSoon("send a@8") // without a claim, because the last removal is its own
	})
}

func TestReplay_WaitsForItsTurnOnlyWhileOthersMakeProgress(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.claimLost = true
		f.Heard("a", at(7))
		f.Heard("b", at(7))
		f.Replay(0)
		f.wantSoon("claim")
		f.wantRetry("claim")
		f.Repaired([]store.Repair{{Physical: "a", Extent: store.UpToTime(7)}})
		f.wantRetry("claim")
		f.wantRetry("claim")
		f.wantRetry("claim", "send b@7", "announce b@7")
	})
}

// Close cannot wait for a turn, and what it cannot send is left to the other processes.
func TestFlush_SendsSharedReplaysAtOnce(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.claimLost = true
		f.Heard("a", at(7))
		f.Replay(0)
		f.close()
		f.refuse("*", io.EOF)
		if left := f.Flush(f.t.Context(), interval/2); left != 0 {
			f.t.Errorf("%d left", left)
		}
		f.want("send a@7")
		if log := f.log.String(); strings.Count(log, "unfinished replay") != 1 {
			f.t.Errorf("the log is %q", log)
		}
	})
}

func TestFlush_DoesNotWarnOfAReplayThatTheClientContinues(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.Heard("a", at(7))
		f.Replay(0)
		f.refuse("*", io.EOF)
		f.Flush(f.t.Context(), 0)
		f.want("send a@7")
		if log := f.log.String(); log != "" {
			f.t.Errorf("the log is %q", log)
		}
	})
}

func TestRepaired_DropsOnlyTheReplaysThatItCovers(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.fail("unconfirmed")
		f.wrote("own", 7)
		f.Heard("heard", at(7))
		f.Heard("removed again", at(8))
		f.Heard("unconfirmed", at(7))
		f.Replay(0)

		var repairs []store.Repair
		for _, key := range []string{"own", "heard", "removed again", "unconfirmed"} {
			repairs = append(repairs, store.Repair{Physical: key, Extent: store.UpToTime(7)})
		}
		f.Repaired(repairs)
		checkPending(f.t, f.Queue, true, "own", "removed again", "unconfirmed")
		checkPending(f.t, f.Queue, false, "heard")
	})
}

func TestRepaired_CanEmptyTheQueue(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.Heard("a", at(7))
		f.Replay(0)
		f.Repaired([]store.Repair{{Physical: "a", Extent: store.UpToTime(7)}})
		if f.Any() {
			f.t.Error("reads still look for pending keys")
		}
	})
}

func TestReplay_SendsEverythingFirstAndAlone(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.Peers = nil
		f.Heard("a", at(7))
		f.Heard(everything, at(5))
		f.Replay(0)
		checkPending(f.t, f.Queue, false, "b") // it does not stop reads
		f.refuse("*", io.EOF)
		f.wantSoon("send all@5", "send a@7")
		f.refuse("*", nil)
		if left := f.Flush(f.t.Context(), 0); left != 0 {
			f.t.Errorf("%d left", left)
		}
		f.want("send all@5", "send a@7")
	})
}

func TestReplay_KeepsTheWiderOfTwoDeletes(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.wrote("a", 7)
		f.fail("a")
		f.Replay(0)
		f.wantRetry("send a")
	})
}

// An unconfirmed InvalidateAll that is in flight may have reached the old server.
func TestReplay_RepeatsAPendingInvalidateAll(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.wrote("a", 7)
		f.fail()
		inFlight := f.Sequence()
		f.Replay(0)
		f.confirmAll(inFlight, at(serverNow))
		checkLen(f.t, f.Queue, 0)
		f.wantRetry("send all")
	})
}

func TestReplay_DoesNotUseUpTheLimitOfKeys(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.MaxKeys = 1
		f.wrote("a", 7)
		f.wrote("b", 7)
		f.Replay(0)
		f.fail("c")
		f.wantSoon("send a@7 b@7 c")

		f.fail("d", "e")
		f.wantRetry("send all")
	})
}

func TestReplay_ReportsOnlyAnOverflowThatMatters(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.MaxRecent = 2
		f.wrote("a", 10)
		afterFirst := f.now()
		f.wrote("b", 20)
		f.wrote("c", 30)
		if f.Replay(afterFirst) {
			f.t.Error("it reports an overflow although the data has the dropped removal")
		}
		if !f.Replay(0) || f.ReplayOverflows.Load() != 1 {
			f.t.Errorf("it does not report the overflow, and has counted %d", f.ReplayOverflows.Load())
		}
		f.wantSoon("send b@20 c@30")

		time.Sleep(retention)
		if f.Replay(0) {
			f.t.Error("it reports an overflow although the removed entry has expired")
		}
	})
}

func TestRetry_OverflowOfAnAuthoritativeCacheAffectsNoOtherKey(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.MaxKeys = 1
		f.Authoritative = true
		f.fail("a", "b", "c")
		f.wantRetry("send a")
		f.wantIdle()
		if f.Overflows.Load() != 2 || strings.Count(f.log.String(), "are not retried") != 1 {
			f.t.Errorf("%d overflows, logged as:\n%s", f.Overflows.Load(), &f.log)
		}
	})
}

// An announcement has one cutoff, so it says nothing about the other values of a key.
func TestRepaired_DropsAReplayByIDOnlyForTheSameValue(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.Heard("same", store.Removal{Extent: store.UpToTime(7), ID: 3})
		f.Heard("earlier", store.Removal{Extent: store.UpToTime(7), ID: 2})
		f.Heard("two", store.Removal{Extent: store.UpToTime(3), ID: 2})
		f.Heard("two", store.Removal{Extent: store.UpToTime(7), ID: 3})
		f.Replay(0)
		f.Repaired([]store.Repair{{Physical: "same", Extent: store.UpToTime(3)}, {Physical: "earlier", Extent: store.UpToTime(3)}, {Physical: "two", Extent: store.UpToTime(3)}})
		f.wantSoon("claim", "send earlier@2 two@3", "announce earlier@2 two@3")
	})
}
