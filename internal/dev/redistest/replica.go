package redistest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"testing"
)

// Replica starts a replica of the server like [Start], and waits for the initial sync. It remains a replica
// across restarts of either server.
//
// Replication goes through a proxy; see [Server.CutReplication]. [Server.CatchUp] waits out any lag.
func (s *Server) Replica(t testing.TB) *Server {
	t.Helper()
	replica := startFor(t, &Server{master: s, replicationProxy: NewProxy(t, s.addr)})
	replica.CatchUp(t)
	return replica
}

// CatchUp waits until the replica has reached its master's current offset.
func (s *Server) CatchUp(t testing.TB) {
	t.Helper()
	s.mu.Lock()
	master := s.master
	s.mu.Unlock()
	if master == nil {
		t.Fatalf("redistest: catch up: the server on %s is not a replica", s.addr)
	}
	if err := s.catchUp(master); err != nil {
		t.Fatalf("redistest: catch up: %v", err)
	}
}

// CutReplication disconnects a server made by [Server.Replica] from its master, and waits until it notices.
// It serves its existing data until [Server.HealReplication].
func (s *Server) CutReplication(t testing.TB) {
	t.Helper()
	replicationProxy := s.mustHaveProxy(t, "CutReplication")
	replicationProxy.Refuse(true)
	replicationProxy.Cut()
	err := await("the end of the replication", func() error {
		info, err := s.replication()
		if err == nil && info.linked {
			err = errors.New("the link is up")
		}
		return err
	})
	if err != nil {
		t.Fatalf("redistest: cut the replication: %v", err)
	}
}

// HealReplication reconnects a replica and waits until it has caught up. That takes up to a second, its retry
// interval.
func (s *Server) HealReplication(t testing.TB) {
	t.Helper()
	s.mustHaveProxy(t, "HealReplication").Refuse(false)
	s.CatchUp(t)
}

func (s *Server) mustHaveProxy(t testing.TB, method string) *Proxy {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.replicationProxy == nil {
		t.Fatalf("redistest: %s is for the replicas that Replica makes", method)
	}
	return s.replicationProxy
}

// replicaArgs returns the arguments that start the server as a replica.
func (s *Server) replicaArgs() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.master == nil {
		return nil
	}
	addr := s.master.addr
	if s.replicationProxy != nil {
		addr = s.replicationProxy.Addr()
	}
	host, port, _ := net.SplitHostPort(addr)
	return []string{"--replicaof", host, port}
}

// setMaster sets the server's master for its next start.
func (s *Server) setMaster(master *Server) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.master = master
}

// replication is a server's view of its replication state.
type replication struct {
	master  bool
	linked  bool   // a replica's link to its master is up
	history string // the replication id: the same on both sides of a link
	offset  int64  // the offset applied so far
}

func (s *Server) replication() (replication, error) {
	text, err := s.admin.Info(context.Background(), "replication").Result()
	if err != nil {
		return replication{}, err
	}
	info := parseInfo(text)
	r := replication{
		master:  info["role"] == "master",
		linked:  info["master_link_status"] == "up",
		history: info["master_replid"],
	}
	offset := info["slave_repl_offset"]
	if r.master {
		offset = info["master_repl_offset"]
	}
	r.offset, err = strconv.ParseInt(offset, 10, 64)
	return r, err
}

func (s *Server) catchUp(master *Server) error {
	var want, is replication
	return await("the replica as far as its master", func() error {
		// A master gets a new replication ID with its first replica, a promotion or a restart.
		if want.history == "" || want.history != is.history {
			var err error
			if want, err = master.replication(); err != nil {
				return fmt.Errorf("master: %w", err)
			}
		}
		var err error
		is, err = s.replication()
		if err == nil && (!is.linked || is.history != want.history || is.offset < want.offset) {
			err = fmt.Errorf("the master was at %+v, the replica is at %+v", want, is)
		}
		return err
	})
}

// parseInfo parses the reply to INFO or CLUSTER INFO.
func parseInfo(text string) map[string]string {
	info := make(map[string]string)
	for line := range strings.Lines(text) {
		if name, value, ok := strings.Cut(strings.TrimSpace(line), ":"); ok {
			info[name] = value
		}
	}
	return info
}
