package redistest

import (
	"fmt"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9/logging"
	"go.uber.org/goleak"
)

// shared holds the servers that the tests of one package share.
var shared struct {
	sync.Mutex
	server     *Server
	err        error
	cluster    *Cluster
	clusterErr error
}

// Run implements TestMain. It runs the tests, stops the shared servers, checks for leaked goroutines and
// exits. The check allows three seconds, because a go-redis pool that failed to dial keeps a goroutine for up
// to a second after Close.
func Run(m *testing.M, options ...goleak.Option) {
	logging.Disable() // go-redis logs every failed dial, which buries test failures
	code := m.Run()
	stopShared()
	if code == 0 {
		if err := findLeaks(options); err != nil {
			fmt.Fprintf(os.Stderr, "redistest: goroutines left behind: %v\n", err)
			code = 1
		}
	}
	os.Exit(code)
}

func findLeaks(options []goleak.Option) error {
	for deadline := time.Now().Add(3 * time.Second); ; {
		err := goleak.Find(options...)
		if err == nil || time.Now().After(deadline) {
			return err
		}
	}
}

// Shared returns the package's shared server, starting it on first use. Tests isolate their keys with
// [Server.Prefix]. It cannot be stopped, killed or restarted, and parallel tests must avoid server-wide
// operations (Pause, Config, KillClients, Commands). It requires [Run] in TestMain.
func Shared(t testing.TB) *Server {
	t.Helper()
	shared.Lock()
	defer shared.Unlock()
	if shared.server == nil && shared.err == nil {
		if shared.server, shared.err = Launch(); shared.err == nil {
			shared.server.shared = true
		}
	}
	if shared.err != nil {
		t.Fatalf("redistest: %v", shared.err)
	}
	shared.server.logFor(t)
	return shared.server
}

// logFor prints the server's subsequent output if the test fails.
func (s *Server) logFor(t testing.TB) {
	if _, again := s.logged.LoadOrStore(t, true); !again {
		from := s.logSize()
		t.Cleanup(func() {
			s.logged.Delete(t)
			s.showLog(t, from)
		})
	}
}

// SharedCluster is like [Shared] for a cluster. Its node timeout is fifteen seconds.
func SharedCluster(t testing.TB) *Cluster {
	t.Helper()
	shared.Lock()
	defer shared.Unlock()
	if shared.cluster == nil && shared.clusterErr == nil {
		if shared.cluster, shared.clusterErr = newCluster(nil); shared.clusterErr == nil {
			for _, node := range shared.cluster.nodes {
				node.shared = true
			}
		}
	}
	if shared.clusterErr != nil {
		t.Fatalf("redistest: cluster: %v", shared.clusterErr)
	}
	for _, node := range shared.cluster.nodes {
		node.logFor(t)
	}
	return shared.cluster
}

func stopShared() {
	shared.Lock()
	defer shared.Unlock()
	if shared.server != nil {
		shared.server.Close()
		shared.server = nil
	}
	if shared.cluster != nil {
		shared.cluster.Close()
		shared.cluster = nil
	}
}
