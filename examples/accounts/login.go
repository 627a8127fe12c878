package main

import (
	"context"
	"crypto/rand"
	"errors"
	"log"
	"net/http"
	"time"

	"github.com/gin-gonic/gin"

	"github.com/go-nearside/nearside/cache"
)

const (
	codeTTL    = 10 * time.Minute
	sessionTTL = 24 * time.Hour // without a refresh
	cookieName = "login"
)

// Session is a login. It exists only in the cache, under its secret token.
type Session struct{ Account Key }

// sendFunc delivers a login code to an email address.
type sendFunc func(email, code string)

// logins signs users in with codes that are sent by email.
type logins struct {
	accounts *accounts
	codes    *cache.Cache[string, Key]
	sessions *cache.Cache[string, Session]
	send     sendFunc
}

func newLogins(client *cache.Client, accounts *accounts, send sendFunc) (_ *logins, err error) {
	l := &logins{accounts: accounts, send: send}
	if l.codes, err = cache.New[string, Key](client, "login-code", nil, cache.Granting(codeTTL)); err != nil {
		return nil, err
	}
	l.sessions, err = cache.New[string, Session](client, "session", nil, cache.Granting(sessionTTL))
	return l, err
}

// sendCode does not reveal whether the address has an account. A real service would also rate-limit it.
func (l *logins) sendCode(ctx context.Context, email string) error {
	account, err := l.accounts.byEmail.Get(ctx, email)
	if errors.Is(err, cache.ErrNotFound) || errors.Is(err, cache.ErrBadKey) {
		return nil
	} else if err != nil {
		return err
	}
	code := rand.Text()
	if err := l.codes.Set(ctx, code, account.Key); err != nil {
		return err
	}
	l.send(account.Email, code)
	return nil
}

// logIn exchanges a code for a session.
func (l *logins) logIn(ctx context.Context, code string) (token string, err error) {
	account, err := l.codes.Take(ctx, code) // only one request gets it
	if err != nil {
		return "", err
	}
	token = rand.Text()
	return token, l.sessions.Set(ctx, token, Session{account})
}

// refresh extends a session.
func (l *logins) refresh(ctx context.Context, token string) error {
	extended, err := l.sessions.Extend(ctx, token, time.Now().Add(sessionTTL))
	if err == nil && !extended {
		return cache.ErrNotCached
	}
	return err
}

func (l *logins) routes(router *gin.Engine) {
	token := func(c *gin.Context) string {
		token, _ := c.Cookie(cookieName)
		return token
	}
	router.POST("/login/code", func(c *gin.Context) { respondToLogin(c, l.sendCode(c.Request.Context(), c.PostForm("email"))) })
	router.POST("/login", func(c *gin.Context) {
		token, err := l.logIn(c.Request.Context(), c.PostForm("code"))
		if err == nil { // behind HTTPS, also set Secure
			http.SetCookie(c.Writer, &http.Cookie{Name: cookieName, Value: token, Path: "/", HttpOnly: true, SameSite: http.SameSiteLaxMode})
		}
		respondToLogin(c, err)
	})
	router.POST("/login/refresh", func(c *gin.Context) { respondToLogin(c, l.refresh(c.Request.Context(), token(c))) })
	router.POST("/logout", func(c *gin.Context) { respondToLogin(c, l.sessions.Invalidate(c.Request.Context(), token(c))) })
	router.GET("/me", func(c *gin.Context) {
		session, err := l.sessions.Get(c.Request.Context(), token(c))
		if err != nil {
			respondToLogin(c, err)
			return
		}
		a, err := l.accounts.byKey.Get(c.Request.Context(), session.Account)
		respond(c, a, err)
	})
}

func respondToLogin(c *gin.Context, err error) {
	switch {
	case err == nil:
		c.Status(http.StatusNoContent)
	case errors.Is(err, cache.ErrNotCached), errors.Is(err, cache.ErrBadKey): // the latter for an empty token
		c.Status(http.StatusUnauthorized)
	default: // an outage must not log users out
		log.Print(err)
		c.Status(http.StatusServiceUnavailable)
	}
}
