package redistest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
)

// Replicate adds a replica to each master and waits for the initial sync. Failover is automatic unless the
// cluster was started with "--cluster-replica-no-failover", "yes".
func (c *Cluster) Replicate(t testing.TB) {
	t.Helper()
	ctx := context.Background()
	masters := c.Nodes()
	var replicas []*Server
	for _, master := range masters {
		replica := startFor(t, &Server{args: master.args})
		for _, other := range masters { // gossip alone would take seconds
			host, port, _ := net.SplitHostPort(other.addr)
			if err := replica.admin.ClusterMeet(ctx, host, port).Err(); err != nil {
				t.Fatalf("redistest: cluster: %v", err)
			}
		}
		replicas = append(replicas, replica)
	}
	c.mu.Lock()
	c.replicas = replicas
	c.mu.Unlock()
	c.AwaitOK(t) // all know each other
	for i, replica := range replicas {
		id := masters[i].admin.ClusterMyID(ctx).Val()
		if err := replica.admin.ClusterReplicate(ctx, id).Err(); err != nil {
			t.Fatalf("redistest: cluster: replicate: %v", err)
		}
	}
	for i, replica := range replicas {
		replica.awaitReplicaOf(t, masters[i])
	}
}

// Failover performs a manual failover, which loses no writes. It returns once the master and its replica have
// swapped roles; other nodes may learn of it later.
func (c *Cluster) Failover(t testing.TB, master *Server) {
	t.Helper()
	var replica *Server
	c.mu.Lock()
	at := slices.Index(c.nodes, master)
	if at >= 0 && len(c.replicas) > 0 {
		replica = c.replicas[at]
	}
	c.mu.Unlock()
	if replica == nil {
		t.Fatal("redistest: cluster: Failover is for a master that has a replica: call Replicate before")
	}
	if err := replica.admin.ClusterFailover(context.Background()).Err(); err != nil {
		t.Fatalf("redistest: cluster: failover: %v", err)
	}
	master.awaitReplicaOf(t, replica)
	c.mu.Lock()
	c.nodes[at], c.replicas[at] = replica, master
	c.mu.Unlock()
}

// awaitReplicaOf waits until a node has synced and its master knows it as a replica. Until then, the master
// would ignore a failover.
func (s *Server) awaitReplicaOf(t testing.TB, master *Server) {
	t.Helper()
	ctx := context.Background()
	err := await(s.addr+" is a replica of "+master.addr, func() error {
		info, err := s.replication()
		if err == nil && !info.linked {
			err = errors.New("the link is down")
		}
		if err != nil {
			return err
		}
		known, err := master.admin.Do(ctx, "cluster", "replicas", master.admin.ClusterMyID(ctx).Val()).StringSlice()
		if err == nil && !strings.Contains(strings.Join(known, " "), s.addr+"@") {
			err = fmt.Errorf("the master knows %q", known)
		}
		return err
	})
	if err != nil {
		t.Fatalf("redistest: cluster: %v", err)
	}
}
