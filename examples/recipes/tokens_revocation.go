package recipes

import (
	"context"
	"errors"
	"time"

	"github.com/go-nearside/nearside/cache"
)

const (
	tokenLifetime = 24 * time.Hour
	leeway        = time.Minute // for which verifiers accept an expired token
	clockSkew     = time.Minute // between any two of your machines
)

type Revoked = cache.Cache[string, bool]

func newRevoked(client *cache.Client) (*Revoked, error) {
	// The issuer's clock may be ahead, which is a second skew.
	return cache.New[string, bool](client, "revoked", nil, cache.Denying(tokenLifetime+leeway+2*clockSkew))
}

func revoke(ctx context.Context, revoked *Revoked, tokenID string, expires time.Time) error {
	if expires.IsZero() {
		return errors.New("a token without an expiry would outlive its revocation")
	}
	return revoked.SetUntil(ctx, tokenID, true, expires.Add(leeway+clockSkew))
}

func isAllowed(ctx context.Context, revoked *Revoked, tokenID string) bool {
	_, err := revoked.Get(ctx, tokenID)
	return errors.Is(err, cache.ErrNotCached) // during an outage, the error is ErrUnavailable
}
