package recipes

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// Token leads from a cookie to its session.
type Token struct {
	SessionID string
	Successor string // set once the token has been rotated
}

type rotatingSessions struct {
	tokens   *cache.Cache[string, Token]
	sessions *Sessions // by ID
}

func newRotatingSessions(client *cache.Client, sessions *Sessions) (*rotatingSessions, error) {
	tokens, err := cache.New[string, Token](client, "token", nil, sessions.Policy())
	return &rotatingSessions{tokens, sessions}, err
}

func (r *rotatingSessions) logIn(ctx context.Context, session Session) (token string, err error) {
	token, id := rand.Text(), rand.Text()
	return token, errors.Join(r.sessions.Set(ctx, id, session), r.tokens.Set(ctx, token, Token{SessionID: id}))
}

// follow returns the latest successor of a token, or the token itself.
func (r *rotatingSessions) follow(ctx context.Context, token string) (current, sessionID string, err error) {
	for {
		t, err := r.tokens.Get(ctx, token)
		if err != nil || t.Successor == "" {
			return token, t.SessionID, err
		}
		token = t.Successor
	}
}

// get returns a session and its current token. Update the cookie if that differs.
func (r *rotatingSessions) get(ctx context.Context, token string) (session Session, current string, err error) {
	current, id, err := r.follow(ctx, token)
	if err != nil {
		return Session{}, "", err
	}
	session, err = r.sessions.Get(ctx, id)
	return session, current, err
}

// rotate returns the token that replaces old.
func (r *rotatingSessions) rotate(ctx context.Context, old string) (string, error) {
	current, id, err := r.follow(ctx, old)
	if err != nil || current != old {
		return current, err
	}
	next := rand.Text()
	if err := r.tokens.Set(ctx, next, Token{SessionID: id}); err != nil {
		return "", err
	}
	_, err = r.tokens.ReplaceUntil(ctx, old, Token{SessionID: id, Successor: next}, time.Now().Add(10*time.Second))
	return next, err
}

// logOut ends a session, whichever of its tokens are being rotated.
func (r *rotatingSessions) logOut(ctx context.Context, token string) error {
	_, id, err := r.follow(ctx, token)
	if errors.Is(err, cache.ErrNotCached) || errors.Is(err, cache.ErrBadKey) {
		return nil
	} else if err != nil {
		return err
	}
	return r.sessions.Invalidate(ctx, id)
}
