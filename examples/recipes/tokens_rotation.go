package recipes

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/go-nearside/nearside/cache"
)

type rotatingSessions struct {
	sessions   *Sessions
	successors *cache.Cache[string, string] // new tokens, by the ones that they replace
}

func newRotatingSessions(client *cache.Client, sessions *Sessions) (*rotatingSessions, error) {
	successors, err := cache.New[string, string](client, "successor", nil, cache.Authoritative(10*time.Second))
	return &rotatingSessions{sessions, successors}, err
}

// get returns a session and its current token, which belongs in the cookie if it is new.
func (r *rotatingSessions) get(ctx context.Context, token string) (session Session, current string, err error) {
	for {
		session, err = r.sessions.Get(ctx, token)
		if !errors.Is(err, cache.ErrNotCached) {
			return session, token, err
		}
		token, err = r.successors.Get(ctx, token)
		if err != nil {
			return Session{}, "", err
		}
	}
}

// rotate returns a token in place of old. Parallel calls return the same one.
func (r *rotatingSessions) rotate(ctx context.Context, old string) (string, error) {
	session, current, err := r.get(ctx, old)
	if err != nil || current != old {
		return current, err
	}
	next := rand.Text()
	if err := r.sessions.Set(ctx, next, session); err != nil {
		return "", err
	}
	first, err := r.successors.Add(ctx, old, next)
	if err == nil && first {
		_, err = r.sessions.Take(ctx, old) // ErrNotCached after a logout
		if err == nil {
			return next, nil
		}
	}
	if err := errors.Join(err, r.sessions.Invalidate(context.WithoutCancel(ctx), next)); err != nil {
		return "", err
	}
	return r.successors.Get(ctx, old) // that of the first call
}

// logOut ends a session by any of its tokens.
func (r *rotatingSessions) logOut(ctx context.Context, token string) error {
	for {
		if err := r.sessions.Invalidate(ctx, token); err != nil {
			return err
		}
		next, err := r.successors.Get(ctx, token)
		if errors.Is(err, cache.ErrNotCached) {
			return nil
		} else if err != nil {
			return err
		}
		token = next
	}
}
