package redistest

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"time"
)

// Kill ends the server with SIGKILL: connections are reset, nothing is saved.
func (s *Server) Kill(t testing.TB) {
	t.Helper()
	s.mustOwn(t, "Kill")
	s.halt((*process).kill)
}

// Stop shuts the server down with SIGTERM, without saving.
func (s *Server) Stop(t testing.TB) {
	t.Helper()
	s.mustOwn(t, "Stop")
	s.halt((*process).stop)
}

// StartAgain restarts a stopped server on the same port, and waits until it is ready. It has the data of the
// last SAVE, if any, and loses changes made by CONFIG SET.
func (s *Server) StartAgain(t testing.TB) {
	t.Helper()
	s.mustOwn(t, "StartAgain")
	if err := s.startAgain(); err != nil {
		t.Fatalf("redistest: start again: %v", err)
	}
}

// StartElsewhere is StartAgain on another port. Existing clients, and the result of Admin, do not reach it.
func (s *Server) StartElsewhere(t testing.TB) {
	t.Helper()
	port, err := reservePort()
	if err != nil {
		t.Fatalf("redistest: start elsewhere: %v", err)
	}
	t.Cleanup(s.port.Release) // until then, no other test's server gets the commands for the old address
	s.admin.Close()
	s.port = port
	s.addr = net.JoinHostPort("127.0.0.1", strconv.Itoa(port.Number))
	s.admin = s.newAdmin(0)
	s.StartAgain(t)
}

// HideSnapshot keeps the last SAVE from the next start, until restore is called.
func (s *Server) HideSnapshot(t testing.TB) (restore func()) {
	t.Helper()
	rename := func(from, to string) {
		if err := os.Rename(filepath.Join(s.dir, from), filepath.Join(s.dir, to)); err != nil {
			t.Fatalf("redistest: %v", err)
		}
	}
	rename("dump.rdb", "hidden.rdb")
	return func() { rename("hidden.rdb", "dump.rdb") }
}

// RestartEmpty kills the server and starts it on the same port with no data at all.
func (s *Server) RestartEmpty(t testing.TB) {
	t.Helper()
	s.Kill(t)
	s.removeDump()
	s.StartAgain(t)
}

func (s *Server) startAgain(extra ...string) error {
	if _, err := s.running(); err == nil {
		return errors.New("the server is up")
	}
	for deadline := time.Now().Add(patience); ; {
		err := s.launch(extra)
		if err == nil {
			break
		}
		if !errors.Is(err, errPortTaken) || time.Now().After(deadline) {
			return err
		}
	}
	if len(extra) > 0 {
		return nil // the caller wants it to stay loading
	}
	return s.awaitLoaded()
}

func (s *Server) removeDump() { os.Remove(filepath.Join(s.dir, "dump.rdb")) }

// Pause suspends the server with SIGSTOP, and waits until it has stopped. Connections stay open and the
// kernel accepts new ones. Buffered commands run after [Server.Resume], or when the test ends.
func (s *Server) Pause(t testing.TB) {
	t.Helper()
	t.Cleanup(func() { s.resume() })
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.proc == nil {
		t.Fatal("redistest: pause: the server is down")
	}
	if s.paused {
		return
	}
	if err := s.proc.pause(); err != nil {
		t.Fatalf("redistest: pause: %v", err)
	}
	s.paused = true
}

// Resume continues a paused server. It has no effect on a running one.
func (s *Server) Resume(t testing.TB) {
	t.Helper()
	if err := s.resume(); err != nil {
		t.Fatalf("redistest: resume: %v", err)
	}
}

func (s *Server) resume() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.paused {
		return nil
	}
	s.paused = false
	return s.proc.resume()
}

// Config changes a setting of the running server, and restores it when the test ends.
func (s *Server) Config(t testing.TB, key, value string) {
	t.Helper()
	ctx := context.Background()
	old, err := s.admin.ConfigGet(ctx, key).Result()
	if err == nil && len(old) != 1 {
		err = errors.New("no such setting, or a pattern")
	}
	if err == nil {
		err = s.admin.ConfigSet(ctx, key, value).Err()
	}
	if err != nil {
		t.Fatalf("redistest: config %s: %v", key, err)
	}
	t.Cleanup(func() {
		for name, was := range old {
			err := s.admin.ConfigSet(ctx, name, was).Err()
			if _, down := s.running(); err != nil && down == nil {
				t.Errorf("redistest: config %s: cannot be put back to %q: %v", name, was, err)
			}
		}
	})
}

// KillClients closes all other connections of a kind ("normal", "pubsub", "replica" or "master") from the
// server side, and returns their number.
func (s *Server) KillClients(t testing.TB, kind string) int {
	t.Helper()
	killed, err := s.admin.ClientKillByFilter(context.Background(), "TYPE", kind).Result()
	if err != nil {
		t.Fatalf("redistest: kill clients of type %s: %v", kind, err)
	}
	return int(killed)
}

// Loading restarts the server with its data, loading so slowly that every command fails with LOADING until
// finish is called, or for about ten seconds. It uses database 15 for filler data, and empties it.
func (s *Server) Loading(t testing.TB) (finish func()) {
	t.Helper()
	s.mustOwn(t, "Loading")
	ctx := context.Background()
	ballast := s.newAdmin(15)
	t.Cleanup(func() { ballast.Close() })
	err := ballast.Do(ctx, "debug", "populate", "20000", "redistest:ballast").Err()
	if err == nil {
		err = ballast.Save(ctx).Err()
	}
	if err != nil {
		t.Fatalf("redistest: loading: save the ballast: %v", err)
	}
	s.halt((*process).kill)
	if err := s.startAgain("--key-load-delay", "300", "--loading-process-events-interval-bytes", "1024"); err != nil {
		t.Fatalf("redistest: loading: %v", err)
	}
	if state, err := probe(s.addr); err != nil || !state.loading {
		t.Fatalf("redistest: loading: the server does not load (%v)", err)
	}
	return sync.OnceFunc(func() {
		t.Helper()
		err := s.admin.ConfigSet(ctx, "key-load-delay", "0").Err()
		if err == nil {
			err = s.awaitLoaded()
		}
		if err == nil {
			err = ballast.FlushDB(ctx).Err()
		}
		if err != nil {
			t.Fatalf("redistest: finish loading: %v", err)
		}
		s.removeDump()
	})
}

func (s *Server) mustOwn(t testing.TB, method string) {
	t.Helper()
	if s.shared {
		t.Fatalf("redistest: %s would end the server for all tests of the package: take one from Start or StartCluster", method)
	}
}
