package recipes

import (
	"errors"
	"testing"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestMembersByEmail_FollowsAChangedAddress(t *testing.T) {
	db, ctx := openDB(t), t.Context()
	members, err := newMembers(openClient(t, redistest.Start(t)), db)
	must(t, err)
	byEmail, err := newMembersByEmail(members, db)
	must(t, err)
	expect := func(email string, wantID int64, wantErr error) {
		t.Helper()
		if m, err := byEmail.Get(ctx, email); m.ID != wantID || !errors.Is(err, wantErr) {
			t.Errorf("%s: got %+v, %v", email, m, err)
		}
	}

	expect("Ada@example.com", 1, nil)
	expect("countess@example.com", 0, cache.ErrNotFound)
	must(t, saveMember(ctx, db, members, Member{ID: 1, Email: "Countess@example.com"}))
	expect("ada@example.com", 0, cache.ErrNotFound)
	expect("countess@example.com", 1, nil)
}
