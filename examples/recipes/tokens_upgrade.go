package recipes

import (
	"context"
	"errors"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// Revocation is the new type of the list's values.
type Revocation struct{ Reason string }

type changingList struct {
	old     *Revoked
	current *cache.Cache[string, Revocation]
}

func newChangingList(client *cache.Client, old *Revoked) (*changingList, error) {
	current, err := cache.New[string, Revocation](client, "revoked-2", nil, old.Policy())
	return &changingList{old, current}, err
}

func (l *changingList) revoke(ctx context.Context, tokenID string, r Revocation, expires time.Time) error {
	if err := revoke(ctx, l.old, tokenID, expires); err != nil { // older processes read only that list
		return err
	}
	return l.current.SetUntil(ctx, tokenID, r, expires.Add(leeway+clockSkew))
}

func (l *changingList) isAllowed(ctx context.Context, tokenID string) bool {
	_, err := l.current.Get(ctx, tokenID)
	return errors.Is(err, cache.ErrNotCached) && isAllowed(ctx, l.old, tokenID)
}
