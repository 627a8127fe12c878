package pending

import (
	"io"
	"strings"
	"testing"
	"time"
)

func TestReplay_RepeatsOwnWritesWithTheirCutoffs(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.submit("deleted")
		f.Confirm("written", f.Next(), 7)
		f.HeardAt("tag", 9)
		f.forget()

		f.Replay()
		checkPending(f.t, f.Queue, true, "deleted", "written", "tag")
		f.wantRetry("send deleted@100 tag@9 written@7")
		f.wantIdle()
		if f.Replayed.Load() != 3 || f.ReplayOverflows.Load() != 0 {
			f.t.Errorf("%d replayed, %d overflows", f.Replayed.Load(), f.ReplayOverflows.Load())
		}
	})
}

func TestReplay_IgnoresOldWrites(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.Confirm("own", f.Next(), 7)
		f.Heard("heard")
		time.Sleep(recentFor)
		f.Replay()
		f.wantIdle()
	})
}

func TestReplay_SharesTheWritesOfOthers(t *testing.T) {
	for onlyCopies, want := range map[bool][]string{
		false: {"claim", "send both heard", "announce both heard"},
		true:  {"send both@7", "claim partly", "send heard@loaded", "announce partly heard"},
	} {
		withFixture(t, func(f *fixture) {
			f.MayHaveOnlyCopies.Store(onlyCopies)
			f.Confirm("both", f.Next(), 7)
			f.Heard("both")
			f.Heard("heard")
			f.Replay()
			f.wantRetry(want...)
			f.wantIdle()
		})
	}
}

func TestReplay_WaitsForItsTurnOnlyWhileOthersMakeProgress(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.claimLost = true
		f.Heard("a")
		f.Heard("b")
		f.Replay()
		f.wantRetry("claim")
		f.wantRetry("claim")
		f.Repaired([]string{"a"}, false)
		f.wantRetry("claim")
		f.wantRetry("claim")
		f.Repaired([]string{"b"}, true) // too little for a cache whose values are all loaded
		f.wantRetry("claim", "send b", "announce b")

		f.Heard("c")
		f.Replay()
		f.wantRetry("send b@100", "claim") // the replay of b was a write of this process
	})
}

// Close cannot wait for a turn, and what it cannot send is left to the other processes.
func TestFlush_SendsSharedReplaysAtOnce(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.claimLost = true
		f.Heard("a")
		f.Replay()
		f.refuse("*", io.EOF)
		if left := f.Flush(f.t.Context(), interval/2); left != 0 {
			f.t.Errorf("%d left", left)
		}
		f.want("send a")
	})
}

func TestRepaired_DropsOnlyTheReplaysThatItCovers(t *testing.T) {
	for _, test := range []struct{ onlyCopies, partly, dropped bool }{{false, false, true}, {false, true, false}, {true, false, true}, {true, true, true}} {
		withFixture(t, func(f *fixture) {
			f.MayHaveOnlyCopies.Store(test.onlyCopies)
			f.fail("unconfirmed")
			f.Confirm("own", f.Next(), 7)
			f.Heard("heard")
			f.Heard("unconfirmed")
			f.Replay()

			f.Repaired([]string{"own", "heard", "unconfirmed"}, test.partly)
			checkPending(f.t, f.Queue, true, "own", "unconfirmed")
			checkPending(f.t, f.Queue, !test.dropped, "heard")
		})
	}
}

func TestRepaired_CanEmptyTheQueue(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.Heard("a")
		f.Replay()
		f.Repaired([]string{"a"}, false)
		if f.Any() {
			f.t.Error("reads still look for pending keys")
		}
	})
}

// The message of a repair must not cause another one at the next reconnection.
func TestRepaired_ForgetsTheMessageForEverything(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.Heard(everything)
		f.Repaired([]string{"other"}, false)
		f.Replay()
		checkPending(f.t, f.Queue, false, "a") // it does not stop reads
		f.wantRetry("claim", "send all", "announce all")

		f.Heard(everything)
		f.Repaired([]string{everything}, false)
		f.Replay()
		f.wantRetry("send all@100", "announce partly all")
	})
}

func TestReplay_SendsEverythingFirstAndAlone(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.Peers = nil
		f.HeardAt("a", 7)
		f.HeardAt(everything, 5)
		f.Replay()
		f.refuse("*", io.EOF)
		f.wantRetry("send all@5", "send a@7")
		f.refuse("*", nil)
		if left := f.Flush(f.t.Context(), 0); left != 0 {
			f.t.Errorf("%d left", left)
		}
		f.want("send all@5", "send a@7")
	})
}

func TestReplay_KeepsTheWiderOfTwoDeletes(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.Confirm("a", f.Next(), 7)
		f.fail("a")
		f.Replay()
		f.wantRetry("send a")
	})
}

// An unconfirmed InvalidateAll that is in flight may have reached the old server.
func TestReplay_RepeatsAPendingInvalidateAll(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.Confirm("a", f.Next(), 7)
		f.fail()
		inFlight := f.Sequence()
		f.Replay()
		f.confirmAll(inFlight, serverNow)
		checkLen(f.t, f.Queue, 0)
		f.wantRetry("send all")
	})
}

func TestReplay_DoesNotUseUpTheLimitOfKeys(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.MaxKeys = 1
		f.HeardAt("a", 7)
		f.HeardAt("b", 7)
		f.Replay()
		f.fail("c")
		f.wantRetry("send a@7 b@7 c")

		f.fail("d", "e")
		f.wantRetry("send all")
	})
}

func TestReplayOwn_LeavesTheWritesOfOthers(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.Confirm("own", f.Next(), 7)
		f.Heard("heard")
		f.refuse("*", io.EOF)
		f.ReplayOwn()
		f.wantRetry("send own@7")

		f.ReplayOwn()
		f.Replay()
		f.wantRetry("send own@7", "claim", "send heard")
		if f.Replayed.Load() != 2 {
			f.t.Errorf("%d keys were replayed", f.Replayed.Load())
		}
	})
}

func TestReplay_AfterTooManyWrites(t *testing.T) {
	for name, test := range map[string]struct {
		onlyCopies, hasPeers bool
		logged               string
		want                 []string
	}{
		"loaded values": {false, true, "everything is invalidated", []string{"claim", "send all", "announce all"}},
		"only copies":   {true, true, "the oldest are not replayed", []string{"send b@20 c@30"}},
		"tags":          {false, false, "everything is invalidated", []string{"send all@10", "send b@20 c@30"}},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(f *fixture) {
				f.MaxRecent = 2
				f.MayHaveOnlyCopies.Store(test.onlyCopies)
				if !test.hasPeers {
					f.Peers = nil
				}
				for i, key := range []string{"a", "b", "c"} {
					f.HeardAt(key, 10*int64(i+1))
					time.Sleep(time.Second)
				}
				f.Replay()
				f.Replay() // the overflow is not reported again
				f.wantRetry(test.want...)
				if f.ReplayOverflows.Load() != 1 || !strings.Contains(f.log.String(), test.logged) {
					f.t.Errorf("%d overflows, logged as:\n%s", f.ReplayOverflows.Load(), &f.log)
				}
			})
		})
	}
}

func TestExpireRecent_FreesOnlyOldWrites(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.Heard("a")
		time.Sleep(recentFor - 1)
		f.ExpireRecent()
		if !f.Remembers() {
			f.t.Error("a recent write is forgotten")
		}
		time.Sleep(time.Nanosecond)
		f.ExpireRecent()
		if f.Remembers() || f.recent.keys != nil {
			f.t.Errorf("still has %v", f.recent.keys)
		}
	})
}
