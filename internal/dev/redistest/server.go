package redistest

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/testport"
)

// patience bounds every wait. It is a variable so that a test can shorten it.
var patience = 15 * time.Second

const (
	stopLimit = 5 * time.Second      // from SIGTERM to SIGKILL
	pollEvery = 2 * time.Millisecond // between two dials of a server that is starting
)

// Server is a redis-server on a loopback port that is stable across restarts. It persists data only on SAVE.
type Server struct {
	bin    string
	config string   // a configuration file, or empty
	args   []string // the caller's
	dir    string
	port   testport.Port
	addr   string
	shared bool
	admin  *redis.Client
	logged sync.Map // testing.TB -> true: tests that will show the output if they fail

	mu               sync.Mutex // guards the rest
	proc             *process   // nil while the server is down
	paused           bool
	master           *Server // its master at the next start, or nil
	replicationProxy *Proxy  // carries the replication, or nil
}

// Start starts a private server for the duration of the test. The arguments override the defaults (no
// persistence, DEBUG enabled, loopback only), and must not require a password.
//
// It fails the test, rather than skipping it, if redis-server is missing or older than 7.0.
func Start(t testing.TB, args ...string) *Server {
	t.Helper()
	return startFor(t, &Server{args: args})
}

func startFor(t testing.TB, s *Server) *Server {
	t.Helper()
	if err := s.start(); err != nil {
		t.Fatalf("redistest: %v", err)
	}
	s.endWith(t)
	return s
}

func (s *Server) endWith(t testing.TB) {
	t.Cleanup(func() {
		s.halt((*process).kill) // no graceful shutdown is needed
		s.showLog(t, 0)
		s.Close()
	})
}

// start creates the server's directory and starts it on a free port.
func (s *Server) start() error {
	var err error
	if s.bin, err = findServer(); err != nil {
		return err
	}
	if s.dir, err = os.MkdirTemp("", "redistest"); err != nil {
		return err
	}
	for deadline := time.Now().Add(patience); ; {
		if s.port, err = reservePort(); err == nil {
			s.addr = net.JoinHostPort("127.0.0.1", strconv.Itoa(s.port.Number))
			err = s.launch(nil)
		}
		if err == nil {
			break
		}
		s.port.Release()
		if !errors.Is(err, errPortTaken) || time.Now().After(deadline) {
			os.RemoveAll(s.dir)
			return err
		}
	}
	s.admin = s.newAdmin(0)
	if err := s.awaitLoaded(); err != nil {
		s.Close()
		return err
	}
	return nil
}

// reservePort picks a port whose cluster bus port, 10000 higher, is below the ephemeral range too. It is a variable so
// that a test can return a port in use.
var reservePort = func() (testport.Port, error) { return testport.Reserve(10000, 10000) }

var errPortTaken = errors.New("the port was taken")

// launch starts the process and waits for any reply, even LOADING. It checks the PID, because another program's
// server may have taken the port.
func (s *Server) launch(extra []string) error {
	_, port, _ := net.SplitHostPort(s.addr)
	var args []string
	if s.config != "" {
		args = append(args, s.config) // must be the first argument
	}
	args = append(args,
		"--port", port, "--bind", "127.0.0.1", "--dir", s.dir,
		"--save", "", "--appendonly", "no", "--enable-debug-command", "yes", "--repl-diskless-sync-delay", "0")
	from := s.logSize()
	p, err := startProcess(s.bin, slices.Concat(args, s.replicaArgs(), s.args, extra), s.logPath())
	if err != nil {
		return err
	}
	for deadline := time.Now().Add(patience); ; {
		state, err := probe(s.addr)
		if err == nil && state.pid == p.pid() {
			s.mu.Lock()
			s.proc, s.paused = p, false
			s.mu.Unlock()
			return nil
		}
		if p.exited(pollEvery) {
			p.kill()
			output := s.logSince(from)
			if strings.Contains(output, "Address already in use") {
				return errPortTaken
			}
			return fmt.Errorf("redis-server ended at its start:\n%s", output)
		}
		if time.Now().After(deadline) {
			p.kill()
			return fmt.Errorf("redis-server does not answer on %s (%v):\n%s", s.addr, err, s.logSince(from))
		}
	}
}

// awaitLoaded returns when the server has its data in memory.
func (s *Server) awaitLoaded() error {
	p, err := s.running()
	if err != nil {
		return err
	}
	for deadline := time.Now().Add(patience); ; {
		state, err := probe(s.addr)
		switch {
		case err == nil && !state.loading:
			return nil
		case p.exited(pollEvery):
			return errors.New("redis-server ended while loading")
		case time.Now().After(deadline):
			return fmt.Errorf("redis-server is still loading (%v)", err)
		}
	}
}

func (s *Server) running() (*process, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.proc == nil {
		return nil, fmt.Errorf("the server on %s is down", s.addr)
	}
	return s.proc, nil
}

// halt stops the process with the given function, unless it is already down.
func (s *Server) halt(end func(*process)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.proc != nil {
		end(s.proc)
		s.proc, s.paused = nil, false
	}
}

// Close stops the server and removes its directory. Servers from [Start] are closed automatically.
func (s *Server) Close() {
	s.halt((*process).stop)
	if s.admin != nil {
		s.admin.Close()
	}
	s.port.Release()
	os.RemoveAll(s.dir)
}

// Addr returns host and port.
func (s *Server) Addr() string { return s.addr }

func (s *Server) logPath() string { return filepath.Join(s.dir, "redis.log") }

func (s *Server) logSize() int64 {
	info, err := os.Stat(s.logPath())
	if err != nil {
		return 0
	}
	return info.Size()
}

// logSince returns at most the last 8 KiB of the server's output after an offset.
func (s *Server) logSince(from int64) string {
	const most = 8 << 10
	text, err := os.ReadFile(s.logPath())
	if err != nil {
		return err.Error()
	}
	text = text[min(from, int64(len(text))):]
	return string(text[max(0, len(text)-most):])
}

func (s *Server) showLog(t testing.TB, from int64) {
	t.Helper()
	if t.Failed() {
		t.Logf("redis-server on %s:\n%s", s.addr, s.logSince(from))
	}
}
