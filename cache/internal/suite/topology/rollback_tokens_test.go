package topology

import (
	"errors"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// Behind a sharding proxy, the changes on one shard need separate commands for their tokens.

func shardedDeployment(t *testing.T) *deployment {
	redistest.Slow(t)
	t.Parallel()
	d := standaloneDeployment(t)
	address := d.nodes()[0].Restrict(t, redistest.ShardingProxy)
	d.client = func(t testing.TB, _ *dialGate, _ int) redis.UniversalClient {
		return d.nodes()[0].Client(t, func(o *redis.Options) { o.Addr = address })
	}
	return d
}

// Scripts there cannot reach the history, or would reach that of another shard.
func TestRollback_BehindAShardingProxyEmptiesForAnUnknownLogout_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	for _, key := range removedKeys[:4] { // some are on each shard
		t.Run(key, func(t *testing.T) {
			d := shardedDeployment(t)
			old := d.logInBeforeSnapshot(t)
			MustDo(t, old.sessions.Invalidate(t.Context(), key))
			s := d.deploy(t, old)
			d.goBack(t, s)
			mustEndLogins(t, s)
		})
	}
}

// failingWriter is a service whose logouts and tokens can fail.
type failingWriter struct {
	*service
	farLogin      string // it is on the shard without the history
	logoutsFail   atomic.Bool
	tokenFailures atomic.Int64 // each token takes one, and fails if there was one
}

func (d *deployment) openFailingWriter(t *testing.T) *failingWriter {
	w, rdb := new(failingWriter), d.client(t, nil, 0)
	rdb.AddHook(Interceptor(w.decide))
	w.service = d.openOn(t, rdb)
	for _, key := range logins {
		before := w.tokenFailures.Load()
		setAll(t, w.sessions, []string{key})
		if w.tokenFailures.Load() != before {
			w.farLogin = key
		}
	}
	return w
}

func (w *failingWriter) decide(cmd redis.Cmder) error {
	const tokenArgs = 3 // the history, the kind and the token
	args := StringArgs(cmd)
	onSession := slices.ContainsFunc(args, func(arg string) bool { return strings.Contains(arg, ":hashed:") })
	isToken := len(args) > tokenArgs && strings.HasSuffix(args[len(args)-tokenArgs], ":history")
	fails := false
	switch {
	case onSession:
		fails = w.logoutsFail.Load()
	case isToken:
		fails = w.tokenFailures.Add(-1) >= 0
	}
	if fails {
		return errUpstream
	}
	return nil
}

var errUpstream = errors.New("ERR upstream failure")

func TestRollback_EmptiesForALogoutWhoseTokenFailsDuringClose(t *testing.T) {
	d := shardedDeployment(t)
	old := d.openFailingWriter(t)
	d.snapshot()
	old.logoutsFail.Store(true)
	MustBe(t, old.sessions.Invalidate(t.Context(), old.farLogin), cache.ErrUnconfirmed)
	old.tokenFailures.Store(1)
	old.logoutsFail.Store(false)

	s := d.deploy(t, old.service)
	d.goBack(t, s)
	mustEndLogins(t, s)
}

func TestClose_WarnsOfATokenThatKeepsFailing(t *testing.T) {
	w := shardedDeployment(t).openFailingWriter(t)
	w.tokenFailures.Store(math.MaxInt64)
	MustDo(t, w.sessions.Invalidate(t.Context(), w.farLogin))
	MustDo(t, w.client.Close())
	if w.log.Count("may go unnoticed") != 1 {
		t.Errorf("the log is:\n%s", w.log)
	}
}
