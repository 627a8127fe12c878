package transport_test

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/transport"
)

// TestClose_WaitsForCallsToUndiscoveredCluster checks that Close waits for calls made before the cluster's
// nodes are known. They bypass the queues and block in go-redis beyond their budget.
func TestClose_WaitsForCallsToUndiscoveredCluster(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0") // accepts connections and never replies
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	var known, refused atomic.Bool
	rdb := redis.NewClusterClient(&redis.ClusterOptions{ReadTimeout: time.Second, MaxRedirects: -1,
		ClusterSlots: func(context.Context) ([]redis.ClusterSlot, error) {
			if !known.Load() {
				refused.Store(true)
				return nil, errors.New("not yet")
			}
			return []redis.ClusterSlot{{End: 16383, Nodes: []redis.ClusterNode{{Addr: silent.Addr().String()}}}}, nil
		}})
	defer rdb.Close()
	c := transport.New(rdb, 50*time.Millisecond)
	eventually(t, "the discovery has failed", refused.Load)
	known.Store(true)
	if err := c.Do(t.Context(), transport.NewCommand(t.Context(), "incr", "k")); transport.Classify(err) != transport.Timeout {
		t.Fatalf("an unanswered call: %v", err)
	}
	if left := c.Close(time.Millisecond); left == 0 {
		t.Error("Close returned 0 while a call hangs")
	}
	if left := c.Close(ample); left != 0 {
		t.Errorf("%d calls are still running after all timeouts", left)
	}
}
