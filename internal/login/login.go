// Package login spaces out logins after a refusal, because a server may lock an account after a few.
package login

import (
	"crypto/sha256"
	"fmt"
	"sync"
	"time"
)

// The pause after consecutive refusals grows by a factor of ten.
const (
	firstPause = 30 * time.Second
	maxPause   = 30 * time.Minute
)

// Credentials identifies a login without holding its secrets. The zero value is for a caller that cannot see them.
type Credentials [sha256.Size]byte

// Of returns the credentials of a login that consists of parts, such as an address, a user and a password.
func Of(parts ...string) Credentials { return sha256.Sum256(fmt.Appendf(nil, "%q", parts)) }

// Gate decides whether a login may be attempted. The zero value is ready to use, and safe for concurrent use.
type Gate struct {
	mu      sync.Mutex
	refusal error       // the latest, or nil after a success
	refused Credentials // of that login
	pause   time.Duration
	until   time.Time
	retried bool // other credentials were refused during this pause
}

// Check returns the latest refusal if a login must wait. Once in each pause, other credentials need not, so that a
// rotated password takes effect at once.
func (g *Gate) Check(c Credentials) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.pausedLocked() || c != g.refused && !g.retried {
		return nil
	}
	return g.refusal
}

func (g *Gate) pausedLocked() bool { return g.refusal != nil && time.Now().Before(g.until) }

// Refused records that the server has refused a login. It returns err with the time of the next attempt.
func (g *Gate) Refused(c Credentials, err error) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.pausedLocked() {
		g.retried = g.retried || c != g.refused
	} else {
		g.retried = false
		g.pause = min(max(10*g.pause, firstPause), maxPause)
		g.until = time.Now().Add(g.pause)
	}
	g.refused = c
	g.refusal = fmt.Errorf("%w (to avoid locking the account, this login is not repeated before %s)", err, g.until.UTC().Format(time.RFC3339))
	return g.refusal
}

// Accepted records a successful login.
func (g *Gate) Accepted() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.refusal = nil
	g.pause = 0
}
