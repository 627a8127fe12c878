package lock_test

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/lock"
)

// servers are the Redis servers of a Redlock, each behind a proxy.
type servers struct {
	nodes   []*redistest.Server
	proxies []*redistest.Proxy
	old     bool // see startOldServers
}

func newServers(t *testing.T, n int) *servers {
	t.Helper()
	s := new(servers)
	for range n {
		node := redistest.Start(t)
		s.nodes, s.proxies = append(s.nodes, node), append(s.proxies, redistest.NewProxy(t, node.Addr()))
	}
	return s
}

// startOldServers returns servers that vote on any TTL immediately. Scripts may not call INFO, so lockers send that
// command themselves, and longUptime answers it.
func startOldServers(t *testing.T, n int) *servers {
	t.Helper()
	s := newServers(t, n)
	for _, node := range s.nodes {
		mustNil(t, node.Admin().Do(t.Context(), "acl", "setuser", "default", "-info").Err())
	}
	s.old = true
	return s
}

// longUptime is a hook that replaces the reply to a denied INFO.
type longUptime struct{}

func (longUptime) DialHook(next redis.DialHook) redis.DialHook { return next }

func (h longUptime) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if err := next(ctx, cmd); !h.replace(cmd, err) {
			return err
		}
		return nil
	}
}

func (h longUptime) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		err := next(ctx, cmds)
		for _, cmd := range cmds {
			if own := cmd.Err(); h.replace(cmd, own) && err == own {
				err = nil
			}
		}
		return err
	}
}

func (longUptime) replace(cmd redis.Cmder, err error) bool {
	reply, ok := cmd.(interface{ SetVal(any) })
	if ok = ok && cmd.Name() == "info" && redis.IsPermissionError(err); ok {
		cmd.SetErr(nil)
		reply.SetVal("# Server\r\nuptime_in_seconds:864000\r\n")
	}
	return ok
}

// startServers waits until the servers are old enough to vote on locks with this TTL.
func startServers(t *testing.T, n int, ttl time.Duration) *servers {
	t.Helper()
	s := newServers(t, n)
	l := s.locker(t, lock.Options{Namespace: "votes", TTL: ttl})
	key, _, _ := l.Keys("warm")
	redistest.Eventually(t, "all servers can vote", func() bool {
		lease, err := l.TryAcquire(t.Context(), "warm")
		if err != nil {
			return false
		}
		defer lease.Release(t.Context()) // it may have expired
		return redistest.Within(20*time.Millisecond, func() bool {
			for _, node := range s.nodes {
				if node.Admin().Exists(t.Context(), key).Val() == 0 {
					return false
				}
			}
			return true
		})
	})
	return s
}

func (s *servers) locker(t *testing.T, options lock.Options) *lock.Locker {
	t.Helper()
	var rdbs []redis.UniversalClient
	for i, node := range s.nodes {
		rdbs = append(rdbs, node.Client(t, through(s.proxies[i])))
		if s.old {
			rdbs[i].AddHook(longUptime{})
		}
	}
	options.Logger = slog.New(slog.DiscardHandler)
	l, err := lock.NewRedlock(rdbs, options)
	if err != nil {
		t.Fatal(err)
	}
	closeLater(t, l)
	return l
}

// free reports whether no server holds a lock.
func (s *servers) free(t *testing.T, l *lock.Locker, name string) bool {
	key, _, _ := l.Keys(name)
	for _, node := range s.nodes {
		if node.Admin().Exists(t.Context(), key).Val() != 0 {
			return false
		}
	}
	return true
}
