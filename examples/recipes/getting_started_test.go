package recipes

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Saving the cached row instead would restore the role and erase the password.
func TestRenameMember_KeepsADemotionDuringAnOutage(t *testing.T) {
	db, server, ctx := openDB(t), redistest.Start(t), t.Context()
	open := func() *Members {
		client, err := cache.Open(server.Client(t), cache.Config{DegradedTTL: time.Minute})
		must(t, err)
		t.Cleanup(func() { client.Close() })
		members, err := newMembers(client, db)
		must(t, err)
		return members
	}
	server.Kill(t)
	here, there := open(), open()
	redistest.Eventually(t, "the row has a local copy", func() bool {
		result, err := here.GetResult(ctx, 1)
		return err == nil && result.Tier == cache.TierLocal
	})

	demoted := Member{ID: 1, Name: "Ada", Email: "ada@example.com", PasswordHash: "hash"}
	must(t, saveMember(ctx, db, there, demoted))
	if cached, err := here.Get(ctx, 1); !cached.Admin || err != nil {
		t.Fatalf("got %+v, %v; want the outdated copy", cached, err)
	}

	must(t, renameMember(ctx, db, here, 1, "Countess"))
	demoted.Name = "Countess"
	if saved, err := here.Get(cache.Bypass(ctx), 1); saved != demoted || err != nil {
		t.Errorf("the database has %+v, %v; want %+v", saved, err, demoted)
	}
}

func TestMembers_HiddenFieldIsKeptAndReported(t *testing.T) {
	client := openClient(t, redistest.Start(t))
	members, err := newMembers(client, openDB(t))
	must(t, err)
	if m, err := members.Get(t.Context(), 1); m.Name != "Ada" || m.PasswordHash == "" || err != nil {
		t.Errorf("the first read returned %+v, %v", m, err)
	}
	namesField := func(f cache.Finding) bool { return strings.Contains(f.String(), ".PasswordHash") }
	if findings := client.Check(t.Context()); !slices.ContainsFunc(findings, namesField) {
		t.Errorf("no finding names the field: %v", findings)
	}
}
