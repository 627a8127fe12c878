package rollback

import (
	"io"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/servertime"
)

// rememberedTokens is the size of the ring, as the manual states it.
const rememberedTokens = 1024

// change records n changes of a kind, as the scripts of an authoritative cache do, but some time ago.
func (m marks) change(kind string, n int, ago time.Duration) {
	script := store.Library.Link(`
		local t = now()
		for i = 1, tonumber(ARGV[2]) do record(KEYS[1], openHistory(KEYS[1], t), ARGV[1], ARGV[3] - i) end
		return 1`)
	*m.token -= int64(n)
	first := *m.token + int64(n) - ago.Microseconds()
	if err := m.server.Admin().Eval(m.t.Context(), script, []string{keys.HistoryKey(m.key)}, kind, n, first).Err(); err != nil {
		m.t.Fatal(err)
	}
}

// subscribe makes the mark that follows a subscription, and returns the time before it.
func (p *process) subscribe() servertime.Client {
	p.watch.NoteSubscription()
	before, _ := p.markIntact()
	return before
}

func TestWatch_TellsWhichKindsOfChangeAreLost(t *testing.T) {
	const none, sinceStart, all = "none", "since its start", "all"
	for name, test := range map[string]struct {
		beforeStart, afterStart string
		changes, removals       string
	}{
		"no change":                    {"", "", none, none},
		"a login before its start":     {"stored", "", all, none},
		"a login after its start":      {"", "stored", sinceStart, none},
		"a logout before its start":    {"removed", "", all, all},
		"a logout after its start":     {"", "removed", sinceStart, sinceStart},
		"a login, and then a logout":   {"stored", "removed", all, sinceStart},
		"a replay, which is not known": {"", "replayed", all, all},
	} {
		t.Run(name, func(t *testing.T) {
			m := startedMarks(t)
			m.change("removed", 3, 0)
			restore := m.save()
			if test.beforeStart != "" {
				m.change(test.beforeStart, 1, 0)
			}
			p := m.process()
			start := p.subscribe()
			if test.afterStart != "" {
				m.change(test.afterStart, 1, 0)
			}
			p.markIntact()
			restore()
			m.change("removed", 1, 0) // on the new server
			m.change("stored", rememberedTokens-1, 0)

			loss := p.find(WentBack)
			describe := func(from servertime.Client) string {
				switch {
				case from == Never:
					return none
				case from > start:
					return sinceStart
				}
				return all
			}
			if describe(loss.ChangesFrom) != test.changes || describe(loss.RemovalsFrom) != test.removals || describe(loss.InvalidationsFrom) != all {
				t.Errorf("lost changes: %s; removals: %s; invalidations: %s", describe(loss.ChangesFrom), describe(loss.RemovalsFrom), describe(loss.InvalidationsFrom))
			}
		})
	}
}

func TestWatch_TokensProveNothingOnceTheHistoryIsEvicted(t *testing.T) {
	m := startedMarks(t)
	restore := m.save()
	p := m.process()
	p.subscribe()
	m.server.Admin().Del(t.Context(), keys.HistoryKey(m.key))
	p.markIntact()
	restore()
	if loss := p.find(WentBack); loss.RemovalsFrom != loss.From {
		t.Errorf("removals are lost from %d, and the data is from %d", loss.RemovalsFrom, loss.From)
	}
}

func TestWatch_BoundsItsSightingsAndKeepsTheFirst(t *testing.T) {
	m := startedMarks(t)
	restore := m.save()
	p := m.process()
	start := p.subscribe()
	for range 2 * maxSightings {
		m.change("removed", 1, 0)
		p.subscribe()
	}
	restore()
	if loss := p.find(WentBack); len(loss.old.subscriptions) != maxSightings || loss.RemovalsFrom < start {
		t.Errorf("%d sightings; removals are lost from %d, and it has started at %d", len(loss.old.subscriptions), loss.RemovalsFrom, start)
	}
}

func TestWatch_WithdrawsALossWhenItReturns(t *testing.T) {
	for name, test := range map[string]struct {
		changesAtHome int
		removalAway   bool
		lostRemoval   bool
	}{
		"after a few changes":            {changesAtHome: 10},
		"after more than are remembered": {changesAtHome: 2 * rememberedTokens},
		"from a logout there":            {changesAtHome: 2 * rememberedTokens, removalAway: true, lostRemoval: true},
	} {
		t.Run(name, func(t *testing.T) {
			m := startedMarks(t)
			m.change("removed", 1, time.Hour)
			m.change("stored", 1, time.Hour)
			toFormer := m.save()
			m.change("removed", test.changesAtHome, 0)
			p := m.process()
			p.markIntact()
			p.replyErr = io.EOF // of the last mark before the visit
			p.check()
			toHome := m.save()

			toFormer()
			if test.removalAway {
				m.change("removed", 1, 0)
			}
			visit := p.find(WentBack)
			m.change("replayed", 1, 0)
			p.subscribe()
			toHome()
			if results, err := visit.Repaired(t.Context(), []Need{{Cache: "users"}}); err != nil || !results[0] {
				t.Errorf("before its next mark: %v, %v", results, err)
			}

			back := p.find(WentBack)
			if !visit.Withdrawn() || back.InvalidationsFrom != Never || (back.RemovalsFrom != Never) != test.lostRemoval {
				t.Errorf("withdrawn: %v; lost invalidations from %d, removals from %d", visit.Withdrawn(), back.InvalidationsFrom, back.RemovalsFrom)
			}
		})
	}
}

// Its mark on the former primary is recent, but nothing has repaired that data.
func TestWatch_FindsAWithdrawnLossAgain(t *testing.T) {
	m := startedMarks(t)
	toFormer := m.save()
	m.change("removed", 1, 0)
	p := m.process()
	p.markIntact()
	toHome := m.save()

	toFormer()
	first := p.find(WentBack)
	p.subscribe()
	toFormer = m.save()
	toHome()
	p.find(WentBack)
	toFormer()
	if again := p.find(WentBack); again.From != first.From || again.RemovalsFrom != first.From {
		t.Errorf("the data is from %d, and lacks removals from %d; want %d", again.From, again.RemovalsFrom, first.From)
	}
}
