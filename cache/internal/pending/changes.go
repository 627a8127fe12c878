package pending

import (
	"sync"

	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/servertime"
)

// latestChanges has the tokens of the last changes of an authoritative cache. A loss must be reported if it has taken one
// that no mark has seen yet. The zero value is ready to use.
type latestChanges struct {
	mu      sync.Mutex
	changes [8]change // guarded by mu
	next    int       // guarded by mu
}

type change struct {
	token servertime.Server
	known servertime.Client
}

// Changed records a change that has no removal to repeat. Heard and Confirm include it.
func (q *Queue) Changed(removed store.Removal) {
	if !q.Authoritative || removed.Token() == 0 {
		return
	}
	l := &q.latest
	l.mu.Lock()
	defer l.mu.Unlock()
	l.changes[l.next] = change{removed.Token(), q.rt.Clock.Now()}
	l.next = (l.next + 1) % len(l.changes)
}

// LatestTokens returns the tokens of the last few changes, if they have become known between two times.
func (q *Queue) LatestTokens(since, until servertime.Client) (tokens []servertime.Server) {
	l := &q.latest
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.changes {
		inTime := since <= c.known && c.known <= until
		if c.token != 0 && inTime {
			tokens = append(tokens, c.token)
		}
	}
	return tokens
}
