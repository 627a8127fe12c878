package faults

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// ErrUnpublished alone means that the value was stored. A Set that only removes the previous entry must also return
// ErrNotKept.
func TestSet_ErrUnpublishedDoesNotHideErrNotKept(t *testing.T) {
	server := redistest.Start(t)
	MustDo(t, server.Admin().Do(t.Context(), "acl", "setuser", "mute", "on", ">x", "~*", "+@all", "resetchannels").Err())
	client := Open(t, server.Client(t, func(o *redis.Options) { o.Username, o.Password = "mute", "x" }), cache.Config{
		Heartbeat: FastHeartbeat, ReadBudget: Patience, WriteBudget: Patience,
	})
	for name, c := range map[string]struct {
		policy cache.Policy
		hooks  cache.Hooks[string, string]
		stored bool
	}{
		"stored":    {policy: cache.Policy{TTL: time.Hour}, stored: true},
		"too-large": {policy: cache.Policy{TTL: time.Hour, MaxValueBytes: 1000}},
		"tracked":   {policy: cache.Policy{TTL: time.Hour, TrackDependencies: true}},
		"no-ttl":    {policy: cache.Policy{TTL: time.Hour}, hooks: cache.Hooks[string, string]{TTLFor: func(string, string) time.Duration { return 0 }}},
	} {
		rows := MustNew(t, client, name, NewWorldOn(t, server).Load, c.policy, c.hooks)
		value := strings.Repeat("v", 2000)
		for method, err := range map[string]error{
			"Set":     rows.Set(t.Context(), "a", value),
			"SetMany": rows.SetMany(t.Context(), map[string]string{"b": value}),
		} {
			if !errors.Is(err, cache.ErrUnpublished) || errors.Is(err, cache.ErrNotKept) == c.stored {
				t.Errorf("%s: %s returned %v", name, method, err)
			}
		}
		if _, err := rows.GetCached(t.Context(), "a"); (err == nil) != c.stored {
			t.Errorf("%s: GetCached returned %v", name, err)
		}
	}
}
