package redistest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/redis/go-redis/v9"
)

// MasterName is the name under which a [Sentinel] monitors its master.
const MasterName = "primary"

// Sentinel is a master, a replica and one redis-sentinel with a quorum of one. [Server.Commands] includes the
// sentinel's own commands (PING, INFO, PUBLISH).
//
// The replica is promoted if the master is unresponsive for a second. A paused master is demoted a second or
// two after it resumes. Sentinel closes the client connections of a server whose role it changes.
type Sentinel struct {
	server *Server

	mu              sync.Mutex // guards the rest
	master, replica *Server
}

// StartSentinel starts a private master, replica and Sentinel for the duration of the test.
func StartSentinel(t testing.TB) *Sentinel {
	t.Helper()
	master := Start(t)
	replica := startFor(t, &Server{master: master}) // no proxy, because Sentinel requires the master's real address
	replica.CatchUp(t)

	host, port, _ := net.SplitHostPort(master.addr)
	config := filepath.Join(t.TempDir(), "sentinel.conf") // Sentinel will not run without one
	// A shorter failover-timeout would abort promotions in progress, which are checked once per second.
	text := fmt.Sprintf("sentinel monitor %[1]s %[2]s %[3]s 1\n"+
		"sentinel down-after-milliseconds %[1]s 1000\n"+
		"sentinel failover-timeout %[1]s 3000\n", MasterName, host, port)
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		t.Fatalf("redistest: sentinel: %v", err)
	}
	s := &Sentinel{
		server:  startFor(t, &Server{config: config, args: []string{"--sentinel"}}),
		master:  master,
		replica: replica,
	}
	if err := s.hurry(); err != nil {
		t.Fatalf("redistest: sentinel: %v", err)
	}
	err := await("the replica in Sentinel's eyes", func() error {
		status, err := s.status()
		if err == nil && status["num-slaves"] != "1" {
			err = fmt.Errorf("it has %s replicas", status["num-slaves"])
		}
		return err
	})
	if err != nil {
		t.Fatalf("redistest: sentinel: %v", err)
	}
	return s
}

// hurry shortens Sentinel's polling intervals. Sentinel promotes only a replica whose last INFO is at most five ping
// periods old, and asks about once per second while the master is down, so the ping period must be well above 200 ms.
func (s *Sentinel) hurry() error {
	return s.server.admin.Do(context.Background(), "sentinel", "debug",
		"info-period", "100", "publish-period", "100", "ping-period", "400", "tilt-period", "500").Err()
}

// Addr returns host and port of the Sentinel itself.
func (s *Sentinel) Addr() string { return s.server.addr }

// Master returns the server that is master since the last Failover, KillMaster or AwaitPromotion.
func (s *Sentinel) Master() *Server {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.master
}

// Replica returns the other server. After KillMaster it is down, and StartAgain makes it a replica.
func (s *Sentinel) Replica() *Server {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.replica
}

// Client returns a failover client that is closed when the test ends. Its defaults are as in [Server.Client].
func (s *Sentinel) Client(t testing.TB, options ...func(*redis.FailoverOptions)) *redis.Client {
	t.Helper()
	opt := &redis.FailoverOptions{
		MasterName:      MasterName,
		SentinelAddrs:   []string{s.Addr()},
		DisableIdentity: true,
	}
	for _, set := range options {
		set(opt)
	}
	client := redis.NewFailoverClient(opt)
	t.Cleanup(func() { client.Close() })
	return client
}

// Failover runs SENTINEL FAILOVER, and waits until the servers have swapped roles. For about a second both
// accept writes, and those to the old master are lost.
func (s *Sentinel) Failover(t testing.TB) {
	t.Helper()
	s.mustHaveReplica(t)
	ctx := context.Background()
	from, to := s.Master(), s.Replica()
	err := s.promotion(to, func() error {
		// Sentinel refuses while the replica looks unhealthy or another failover is running.
		return s.server.admin.Do(ctx, "sentinel", "failover", MasterName).Err()
	})
	if err == nil {
		err = from.catchUp(to)
	}
	if err != nil {
		t.Fatalf("redistest: failover: %v", err)
	}
	s.swap()
}

// KillMaster kills the master and waits until Sentinel has promoted the replica. Unreplicated writes are
// lost.
func (s *Sentinel) KillMaster(t testing.TB) {
	t.Helper()
	s.mustHaveReplica(t)
	s.Master().Kill(t)
	s.AwaitPromotion(t)
}

func (s *Sentinel) mustHaveReplica(t testing.TB) {
	t.Helper()
	if _, err := s.Replica().running(); err != nil {
		t.Fatalf("redistest: sentinel: no replica can take over: %v", err)
	}
}

// AwaitPromotion returns when Sentinel has promoted the replica by itself, as it does when the
// master was paused.
func (s *Sentinel) AwaitPromotion(t testing.TB) {
	t.Helper()
	err := s.promotion(s.Replica(), func() error { return errors.New("no failover is going on") })
	if err != nil {
		t.Fatalf("redistest: promotion: %v", err)
	}
	s.swap()
}

// promotion waits until both Sentinel and the server to report it as the master. It calls idle while no
// failover is running.
func (s *Sentinel) promotion(to *Server, idle func() error) error {
	return await("the promotion", func() error {
		status, err := s.status() // one reply has both the address and the progress, so a failover is never requested twice
		switch {
		case err != nil:
			return err
		case net.JoinHostPort(status["ip"], status["port"]) != to.addr:
			if !strings.Contains(status["flags"], "failover_in_progress") {
				if err := idle(); err != nil {
					return err
				}
			}
			return fmt.Errorf("sentinel says %v", status)
		}
		is, err := to.replication()
		if err == nil && !is.master {
			err = errors.New("it is a replica")
		}
		return err
	})
}

// status returns Sentinel's view of the master.
func (s *Sentinel) status() (map[string]string, error) {
	ctx := context.Background()
	cmd := redis.NewMapStringStringCmd(ctx, "sentinel", "master", MasterName)
	err := s.server.admin.Process(ctx, cmd)
	return cmd.Val(), err
}

func (s *Sentinel) swap() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.master, s.replica = s.replica, s.master
	s.master.setMaster(nil)
	s.replica.setMaster(s.master)
}
