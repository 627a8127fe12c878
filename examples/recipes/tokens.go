package recipes

import (
	"crypto/rand"
	"errors"
	"log"
	"net/http"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// Session is a login. Renaming the type logs everyone out.
type Session struct{ UserID int64 }

// Sessions stores them by their secret token.
type Sessions = cache.Cache[string, Session]

func newSessions(client *cache.Client) (*Sessions, error) {
	return cache.New[string, Session](client, "session", nil, cache.Granting(24*time.Hour))
}

// logIn is called once the user's password has been checked.
func logIn(w http.ResponseWriter, r *http.Request, sessions *Sessions, userID int64) {
	token := rand.Text()
	if err := sessions.Set(r.Context(), token, Session{userID}); err != nil {
		unavailable(w, err) // the session may not exist
		return
	}
	http.SetCookie(w, &http.Cookie{Name: "login", Value: token, Path: "/", HttpOnly: true, Secure: true, SameSite: http.SameSiteLaxMode}) // needs HTTPS
}

func requireLogin(sessions *Sessions, next func(http.ResponseWriter, *http.Request, Session)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		switch session, err := sessions.Get(r.Context(), tokenOf(r)); {
		case err == nil:
			next(w, r, session)
		case errors.Is(err, cache.ErrNotCached), errors.Is(err, cache.ErrBadKey): // the latter without a token
			http.Error(w, "log in", http.StatusUnauthorized)
		default: // an outage must not log users out
			unavailable(w, err)
		}
	}
}

func logOut(w http.ResponseWriter, r *http.Request, sessions *Sessions) {
	if err := sessions.Invalidate(r.Context(), tokenOf(r)); err != nil && !errors.Is(err, cache.ErrBadKey) {
		unavailable(w, err) // other instances may still accept the token
		return
	}
	http.SetCookie(w, &http.Cookie{Name: "login", Path: "/", MaxAge: -1})
}

func tokenOf(r *http.Request) string {
	if cookie, err := r.Cookie("login"); err == nil {
		return cookie.Value
	}
	return ""
}

func unavailable(w http.ResponseWriter, err error) {
	log.Print(err)
	http.Error(w, "try again later", http.StatusServiceUnavailable)
}
