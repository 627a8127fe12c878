package recipes

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearside/nearside/cache"
)

var errWrongPassword = errors.New("wrong password")

// Login is a session that ends when its user's counter is raised.
type Login struct{ UserID, Logouts int64 }

type passwordLogins struct {
	db       *pgxpool.Pool
	sessions *cache.Cache[string, Login]
	logouts  *cache.Cache[int64, int64]       // the counters, by user
	matches  func(hash, password string) bool // such as bcrypt's comparison
}

func newPasswordLogins(client *cache.Client, db *pgxpool.Pool, matches func(hash, password string) bool) (*passwordLogins, error) {
	sessions, err := cache.New[string, Login](client, "login", nil, cache.Granting(24*time.Hour))
	if err != nil {
		return nil, err
	}
	load := func(ctx context.Context, userID int64) (logouts int64, err error) {
		err = db.QueryRow(ctx, "SELECT logouts FROM users WHERE id = $1", userID).Scan(&logouts)
		if errors.Is(err, pgx.ErrNoRows) {
			return 0, cache.ErrNotFound
		}
		return logouts, err
	}
	logouts, err := cache.New(client, "logouts", cache.Single(load), cache.Policy{TTL: 5 * time.Minute})
	return &passwordLogins{db, sessions, logouts, matches}, err
}

func (l *passwordLogins) logIn(ctx context.Context, userID int64, password string) (token string, err error) {
	var hash string
	login := Login{UserID: userID}
	// One query reads both, so that a reset during the check ends this session too.
	err = l.db.QueryRow(ctx, "SELECT password_hash, logouts FROM users WHERE id = $1", userID).Scan(&hash, &login.Logouts)
	if err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return "", err
	}
	if err != nil || !l.matches(hash, password) {
		return "", errWrongPassword
	}
	token = rand.Text()
	return token, l.sessions.Set(ctx, token, login)
}

func (l *passwordLogins) authenticate(ctx context.Context, token string) (Login, error) {
	login, err := l.sessions.Get(ctx, token)
	if err != nil {
		return Login{}, err
	}
	logouts, err := l.logouts.Get(cache.Consistent(ctx), login.UserID) // a local copy could be milliseconds behind
	if errors.Is(err, cache.ErrNotFound) || err == nil && login.Logouts < logouts {
		return Login{}, cache.ErrNotCached // deleted or logged out
	}
	return login, err
}

func (l *passwordLogins) resetPassword(ctx context.Context, userID int64, hash string) error {
	_, err := l.db.Exec(ctx, "UPDATE users SET password_hash = $2, logouts = logouts + 1 WHERE id = $1", userID, hash)
	return errors.Join(err, l.logouts.Invalidate(context.WithoutCancel(ctx), userID))
}
