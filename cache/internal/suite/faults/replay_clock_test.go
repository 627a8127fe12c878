package faults

import (
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// afterServerAhead returns an instance that remembers a removal of "k" on an earlier server, whose clock was an hour ahead.
func afterServerAhead(t *testing.T, w *World) *Instance {
	i := w.Instance(t, Authoritative)
	HearRemoval(i.Cache, i.PhysicalKey(t, "k"), time.Now().Add(time.Hour))
	time.Sleep(time.Second) // the failover
	return i
}

func replay(t *testing.T, i *Instance) {
	t.Helper()
	ReplayAll(i.Cache)
	Eventually(t, "the replay is confirmed", func() bool { return i.Stats().UnconfirmedKeys == 0 })
}

func TestReplay_SparesAValueSetOnAServerWhoseClockIsBehind(t *testing.T) {
	for name, write := range map[string]func(*testing.T, *Instance){
		"Set": func(t *testing.T, i *Instance) { MustDo(t, i.Set(t.Context(), "k", V2)) },
		"SetMany": func(t *testing.T, i *Instance) {
			MustDo(t, i.SetMany(t.Context(), map[string]string{"k": V2, "other": V1}))
		},
		"Add": func(t *testing.T, i *Instance) { Outcome(t, true)(i.Add(t.Context(), "k", V2)) },
		"Set after Invalidate": func(t *testing.T, i *Instance) {
			MustDo(t, i.Invalidate(t.Context(), "k"))
			MustDo(t, i.Set(t.Context(), "k", V2))
		},
		"Replace after Set": func(t *testing.T, i *Instance) {
			MustDo(t, i.Set(t.Context(), "k", V1))
			Outcome(t, true)(i.Replace(t.Context(), "k", V2))
		},
	} {
		t.Run(name, func(t *testing.T) {
			InFakeWorld(t, func(t *testing.T, w *World) {
				i := afterServerAhead(t, w)
				write(t, i)
				replay(t, i)
				i.MustGetFrom(t, "k", V2, cache.TierRedis)
			})
		})
	}
}

func TestReplay_RepeatsARemovalOnAServerWhoseClockIsBehind(t *testing.T) {
	for name, remove := range map[string]func(*testing.T, *Instance){
		"Invalidate": func(t *testing.T, i *Instance) { MustDo(t, i.Invalidate(t.Context(), "k")) },
		"Take":       func(t *testing.T, i *Instance) { Must(i.Take(t.Context(), "k")) },
		"Set":        func(t *testing.T, i *Instance) { MustDo(t, i.Set(t.Context(), "k", V2)) },
	} {
		t.Run(name, func(t *testing.T) {
			InFakeWorld(t, func(t *testing.T, w *World) {
				i := afterServerAhead(t, w)
				MustDo(t, i.Set(t.Context(), "k", V1))
				stored := w.Raw(t, i, "k")
				remove(t, i)

				MustDo(t, i.RDB.Set(t.Context(), i.PhysicalKey(t, "k"), stored, time.Hour).Err()) // Redis loses the removal
				replay(t, i)
				w.Instance(t, Authoritative).MustMiss(t, "k")
			})
		})
	}
}
