package recipes

import (
	"context"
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

	_, err = db.Exec(ctx, "DELETE FROM users")
	must(t, errors.Join(err, logins.logouts.Invalidate(ctx, 1)))
	_, err = logins.authenticate(ctx, after)
	mustBeLoggedOut(t, "a deleted user", err)
	if _, err := logins.logIn(ctx, 1, "new"); !errors.Is(err, errWrongPassword) {
		t.Errorf("a deleted user: %v", err)
	}
}

// TestRevocation_OutlastsTheLeeway checks that a token stays revoked for as long as a verifier with a slow clock accepts it.
func TestRevocation_OutlastsTheLeeway(t *testing.T) {
	for name, expiresIn := range map[string]time.Duration{"about to expire": time.Second, "within the leeway": -leeway / 2} {
		synctest.Test(t, func(t *testing.T) {
			server := cachetest.NewRedis(t)
			revoked, err := newRevoked(server.Open(cache.Config{}))
			must(t, err)
			must(t, revoke(t.Context(), revoked, "issued by a fast clock", time.Now().Add(tokenLifetime+clockSkew)))
			if revoke(t.Context(), revoked, "endless", time.Time{}) == nil {
				t.Error("a token without an expiry counts as revoked")
			}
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

func TestChangingList_KeepsRevocationsAcrossThreeReleases(t *testing.T) {
	server, ctx, expires := redistest.Start(t), t.Context(), time.Now().Add(time.Hour)
	first, err := newRevoked(openClient(t, server))
	must(t, err)
	client := openClient(t, server)
	old, err := newRevoked(client)
	must(t, err)
	second, err := newChangingList(client, old)
	must(t, err)
	third, err := cache.New[string, Revocation](openClient(t, server), "revoked-2", nil, first.Policy())
	must(t, err)

	must(t, revoke(ctx, first, "by the first", expires))
	must(t, second.revoke(ctx, "by the second", Revocation{"stolen"}, expires))
	must(t, third.Set(ctx, "by the third", Revocation{"stolen"}))
	for _, id := range []string{"by the first", "by the second", "by the third", "valid"} {
		if allowed := second.isAllowed(ctx, id); allowed != (id == "valid") {
			t.Errorf("the second release allows the token %q: %v", id, allowed)
		}
	}
	if r, err := third.Get(ctx, "by the second"); err != nil || r.Reason != "stolen" || isAllowed(ctx, first, "by the second") {
		t.Errorf("another release misses a revocation by the second: %+v, %v", r, err)
	}

	sameName, err := cache.New[string, Revocation](openClient(t, server), "revoked", nil, first.Policy())
	must(t, err)
	if _, err := sameName.Get(ctx, "by the first"); !errors.Is(err, cache.ErrCodec) {
		t.Errorf("a new type under the old name: got %v, want ErrCodec", err)
	}
}

func openRotating(t *testing.T, client *cache.Client) *rotatingSessions {
	sessions, err := newSessions(client)
	must(t, err)
	r, err := newRotatingSessions(client, sessions)
	must(t, err)
	return r
}

func mustLogIn(t *testing.T, r *rotatingSessions) (token string) {
	token, err := r.logIn(t.Context(), Session{42})
	must(t, err)
	return token
}

func checkLoggedIn(t *testing.T, r *rotatingSessions, token string) {
	t.Helper()
	if session, _, err := r.get(t.Context(), token); err != nil || session.UserID != 42 {
		t.Errorf("got %+v, %v", session, err)
	}
}

func TestRotation_ParallelRequestsStayLoggedIn(t *testing.T) {
	server, ctx := redistest.Start(t), t.Context()
	instances := []*rotatingSessions{openRotating(t, openClient(t, server)), openRotating(t, openClient(t, server))}
	for range 20 {
		old, successors := mustLogIn(t, instances[0]), make([]string, 6)
		var requests sync.WaitGroup
		for i := range successors {
			requests.Go(func() { checkLoggedIn(t, instances[i%2], old) })
			requests.Go(func() {
				next, err := instances[i%2].rotate(ctx, old)
				if err != nil || next == old {
					t.Errorf("rotate returned %q, %v", next, err)
				}
				successors[i] = next
			})
		}
		requests.Wait()
		for _, next := range successors { // the browser may keep any of them
			checkLoggedIn(t, instances[1], next)
		}
		must(t, instances[0].logOut(ctx, old))
		for _, next := range successors {
			_, _, err := instances[1].get(ctx, next)
			mustBeLoggedOut(t, "a successor", err)
		}
	}
}

// interruptRotation rotates a token once for each of that function's calls, and runs an event before that call. check
// gets another instance, and the result.
func interruptRotation(t *testing.T, event func(other *rotatingSessions, old string, cancel func()), check func(other *rotatingSessions, old, next string, err error)) {
	server := cachetest.NewRedis(t)
	there, beforeCall := openRotating(t, server.Open(cache.Config{})), func() {}
	hook := func(token string) string { // a cache calls Normalize at the start of each call
		beforeCall()
		return token
	}
	tokens, err := cache.New(server.Open(cache.Config{}), "token", nil, there.tokens.Policy(), cache.Hooks[string, Token]{Normalize: hook})
	must(t, err)
	here := &rotatingSessions{tokens, there.sessions}
	for step := range 3 {
		ctx, cancel := context.WithCancel(t.Context())
		old, calls := mustLogIn(t, there), 0
		beforeCall = func() {
			if calls == step {
				event(there, old, cancel)
			}
			calls++
		}
		next, err := here.rotate(ctx, old)
		cancel()
		check(there, old, next, err)
	}
}

func TestRotation_LogoutWinsAtEveryStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		interruptRotation(t, func(r *rotatingSessions, old string, _ func()) {
			must(t, r.logOut(t.Context(), old))
		}, func(r *rotatingSessions, old, next string, err error) {
			must(t, err)
			again, err := r.rotate(t.Context(), next)
			must(t, err)
			for _, token := range []string{old, next, again} {
				_, _, err := r.get(t.Context(), token)
				mustBeLoggedOut(t, "after the logout", err)
			}
		})
	})
}

func TestRotation_CanBeRepeatedAfterAnAbortedRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		interruptRotation(t, func(_ *rotatingSessions, _ string, cancel func()) {
			cancel()
		}, func(r *rotatingSessions, old, _ string, _ error) {
			next, err := r.rotate(t.Context(), old)
			must(t, err)
			time.Sleep(time.Minute)
			checkLoggedIn(t, r, next)
		})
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
			r := openRotating(t, cachetest.NewRedis(t).Open(cache.Config{}))
			old := mustLogIn(t, r)
			next, err := r.rotate(t.Context(), old)
			must(t, err)
			must(t, end(t.Context(), r, next))
			_, _, err = r.get(t.Context(), old)
			mustBeLoggedOut(t, name, err)
		})
	}
}
