package recipes

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func mustBeLoggedOut(t *testing.T, what string, err error) {
	t.Helper()
	if !errors.Is(err, cache.ErrNotCached) {
		t.Errorf("%s: got %v, want ErrNotCached", what, err)
	}
}

func TestLogOutEverywhere_EndsALoginThatOverlapsTheReset(t *testing.T) {
	ctx, db := t.Context(), openDB(t)
	duringCheck := func() {}
	logins, err := newPasswordLogins(openClient(t, redistest.Start(t)), db, func(hash, password string) bool {
		duringCheck()
		return hash == "hash of "+password
	})
	must(t, err)
	before, err := logins.logIn(ctx, 1, "old")
	must(t, err)
	_, err = logins.authenticate(ctx, before)
	must(t, err)

	duringCheck = sync.OnceFunc(func() { must(t, logins.resetPassword(ctx, 1, "hash of new")) })
	overlapping, err := logins.logIn(ctx, 1, "old")
	must(t, err)
	for what, token := range map[string]string{"an earlier login": before, "an overlapping login": overlapping} {
		_, err := logins.authenticate(ctx, token)
		mustBeLoggedOut(t, what, err)
	}

	if _, err := logins.logIn(ctx, 1, "old"); !errors.Is(err, errWrongPassword) {
		t.Errorf("the old password: %v", err)
	}
	after, err := logins.logIn(ctx, 1, "new")
	must(t, err)
	_, err = logins.authenticate(ctx, after)
	must(t, err)
}

// TestRevocation_OutlastsTheLeeway checks that a token stays revoked for as long as a verifier with a slow clock accepts it.
func TestRevocation_OutlastsTheLeeway(t *testing.T) {
	for name, expiresIn := range map[string]time.Duration{"about to expire": time.Second, "within the leeway": -leeway / 2} {
		synctest.Test(t, func(t *testing.T) {
			server := cachetest.NewRedis(t)
			revoked, err := newRevoked(server.Open(cache.Config{}))
			must(t, err)
			must(t, revoke(t.Context(), revoked, "issued by a fast clock", time.Now().Add(tokenLifetime+clockSkew)))
			expires := time.Now().Add(expiresIn)
			must(t, revoke(t.Context(), revoked, "stolen", expires))
			time.Sleep(time.Until(expires) + leeway + clockSkew - time.Second)
			if isAllowed(t.Context(), revoked, "stolen") || !isAllowed(t.Context(), revoked, "other") {
				t.Errorf("%s: the wrong token is allowed", name)
			}
			server.Down()
			if isAllowed(t.Context(), revoked, "other") {
				t.Errorf("%s: a token is allowed during an outage", name)
			}
		})
	}
}

// openRotating returns the sessions of one instance, and a function that creates one.
func openRotating(t *testing.T, client *cache.Client) (r *rotatingSessions, logIn func() string) {
	sessions, err := newSessions(client)
	must(t, err)
	r, err = newRotatingSessions(client, sessions)
	must(t, err)
	return r, func() string {
		token := rand.Text()
		must(t, sessions.Set(t.Context(), token, Session{42}))
		return token
	}
}

func TestRotation_ParallelRequestsStayLoggedIn(t *testing.T) {
	server, ctx := redistest.Start(t), t.Context()
	here, logIn := openRotating(t, openClient(t, server))
	there, _ := openRotating(t, openClient(t, server))
	for range 20 {
		old, successors := logIn(), make([]string, 6)
		var requests sync.WaitGroup
		for i := range successors {
			r := []*rotatingSessions{here, there}[i%2]
			requests.Go(func() {
				var err error
				successors[i], err = r.rotate(ctx, old)
				if err != nil {
					t.Errorf("rotate: %v", err)
				}
			})
			requests.Go(func() {
				if session, _, err := r.get(ctx, old); err != nil || session.UserID != 42 {
					t.Errorf("get: %+v, %v", session, err)
				}
			})
		}
		requests.Wait()
		_, current, err := there.get(ctx, old)
		must(t, err)
		for _, successor := range successors {
			if successor != current || successor == old {
				t.Fatalf("%s has the successors %q, and leads to %s", old, successors, current)
			}
		}
	}
}

// TestRotation_LogoutWinsAtEveryStep logs out before each of a rotation's calls, and after the last.
func TestRotation_LogoutWinsAtEveryStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, ctx := cachetest.NewRedis(t), t.Context()
		there, logIn := openRotating(t, server.Open(cache.Config{}))
		client := server.Open(cache.Config{})
		beforeCall := func() {}
		hook := func(token string) string { // a cache calls Normalize at the start of each call
			beforeCall()
			return token
		}
		sessions, err := cache.New(client, "session", nil, there.sessions.Policy(), cache.Hooks[string, Session]{Normalize: hook})
		must(t, err)
		successors, err := cache.New(client, "successor", nil, there.successors.Policy(), cache.Hooks[string, string]{Normalize: hook})
		must(t, err)
		here := &rotatingSessions{sessions, successors}
		for step := range 5 {
			old, calls := logIn(), 0
			logOut := sync.OnceFunc(func() { must(t, there.logOut(ctx, old)) })
			beforeCall = func() {
				if calls == step {
					logOut()
				}
				calls++
			}
			next, err := here.rotate(ctx, old)
			logOut()
			if err == nil {
				_, _, err = there.get(ctx, next)
			}
			mustBeLoggedOut(t, "the successor", err)
			_, _, err = there.get(ctx, old)
			mustBeLoggedOut(t, "the old token", err)
		}
	})
}

func TestRotation_OldTokenEnds(t *testing.T) {
	for name, end := range map[string]func(ctx context.Context, r *rotatingSessions, next string) error{
		"after the grace period": func(context.Context, *rotatingSessions, string) error {
			time.Sleep(10*time.Second + time.Millisecond)
			return nil
		},
		"with its successor": func(ctx context.Context, r *rotatingSessions, next string) error { return r.logOut(ctx, next) },
	} {
		synctest.Test(t, func(t *testing.T) {
			r, logIn := openRotating(t, cachetest.NewRedis(t).Open(cache.Config{}))
			old := logIn()
			next, err := r.rotate(t.Context(), old)
			must(t, err)
			must(t, end(t.Context(), r, next))
			_, err = r.rotate(t.Context(), old)
			mustBeLoggedOut(t, name, err)
		})
	}
}
