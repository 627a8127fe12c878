// Package pgproc runs a PostgreSQL server for tests and examples. It imports no driver.
package pgproc

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/go-nearside/nearside/internal/dev/testport"
)

// patience bounds each wait for the server.
const patience = 30 * time.Second

// Server is a PostgreSQL server with trust authentication for the superuser postgres.
type Server struct {
	URL string

	dir, bin string
	settings []string // passed on the command line
	port     testport.Port
	owner    *syscall.Credential // nil for the current user
	process  *exec.Cmd           // nil while it is stopped
	exited   chan struct{}       // closed when process has ended
}

// ErrMissing means that PostgreSQL is not installed.
var ErrMissing = errors.New("no initdb of PostgreSQL found")

// Install returns the command that installs PostgreSQL.
func Install() string {
	if runtime.GOOS == "darwin" {
		return "brew install postgresql@17"
	}
	return "sudo apt-get install postgresql"
}

// New starts a server with an empty cluster and settings such as "wal_level=logical". All clusters of
// one process are copies of the first, so they have the same system identifier.
func New(settings ...string) (*Server, error) { return start(nil, settings) }

// Standby starts a streaming replica of s.
func (s *Server) Standby(settings ...string) (*Server, error) { return start(s, settings) }

func start(primary *Server, settings []string) (*Server, error) {
	s := &Server{}
	for _, setting := range append(settings, "fsync=off", "full_page_writes=off", "shared_buffers=16MB") {
		s.settings = append(s.settings, "-c", setting)
	}
	err := s.create(primary)
	if err == nil {
		err = s.Start()
	}
	if err != nil {
		s.port.Release()
		return nil, errors.Join(err, os.RemoveAll(s.dir))
	}
	return s, nil
}

// Close stops the server and deletes its data.
func (s *Server) Close() error {
	defer s.port.Release()
	return errors.Join(s.Kill(), os.RemoveAll(s.dir))
}

func (s *Server) create(primary *Server) (err error) {
	initdb, err := find("initdb")
	if err != nil {
		return err
	}
	if initdb, err = filepath.EvalSymlinks(initdb); err != nil { // the other programs are next to the real initdb
		return err
	}
	s.bin = filepath.Dir(initdb)
	if s.dir, err = os.MkdirTemp("", "pgtest"); err != nil {
		return err
	}
	if os.Geteuid() == 0 { // PostgreSQL refuses to run as root
		if s.owner, err = unprivileged(); err != nil {
			return err
		}
		if err := os.Chown(s.dir, int(s.owner.Uid), int(s.owner.Gid)); err != nil {
			return err
		}
	}
	if s.port, err = testport.Reserve(firstPort, ports); err != nil {
		return err
	}
	s.URL = fmt.Sprintf("postgres://postgres@127.0.0.1:%d/postgres?sslmode=disable&connect_timeout=5", s.port.Number)
	if primary == nil {
		return s.initData()
	}
	return s.run("pg_basebackup", "-D", s.DataDir(), "-d", primary.URL, "--write-recovery-conf", "--checkpoint=fast", "--no-sync")
}

func (s *Server) run(name string, args ...string) error {
	if out, err := s.command(name, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", name, err, out)
	}
	return nil
}

// find looks for a PostgreSQL program on PATH and in Debian's directories.
func find(name string) (string, error) {
	if path, err := exec.LookPath(name); err == nil {
		return path, nil
	}
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/" + name)
	if len(found) == 0 {
		return "", ErrMissing
	}
	return slices.Max(found), nil
}

func unprivileged() (*syscall.Credential, error) {
	for _, name := range []string{"postgres", "nobody"} {
		u, err := user.Lookup(name)
		if err != nil {
			continue
		}
		uid, err1 := strconv.ParseUint(u.Uid, 10, 32)
		gid, err2 := strconv.ParseUint(u.Gid, 10, 32)
		if err1 == nil && err2 == nil {
			return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}, nil
		}
	}
	return nil, fmt.Errorf("there is no user postgres and no user nobody to run PostgreSQL as")
}

// Ports lie between those of package redistest and the ephemeral ones.
const firstPort, ports = 30000, 2768

func (s *Server) command(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(s.bin, name), args...)
	cmd.Dir = s.dir
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: s.owner}
	return cmd
}

// Start starts the server with its existing data, and waits until it is ready.
func (s *Server) Start() error {
	s.process = s.command("postgres", append([]string{"-D", s.dir + "/data", "-p", strconv.Itoa(s.port.Number), "-k", s.dir, "-h", "127.0.0.1"}, s.settings...)...)
	if err := s.process.Start(); err != nil {
		return err
	}
	exited := make(chan struct{})
	s.exited = exited
	go func(p *exec.Cmd) {
		defer close(exited)
		_ = p.Wait() // how it ended does not matter
	}(s.process)
	for end := time.Now().Add(patience); !s.Answers(); {
		select {
		case <-exited:
			return errors.New("PostgreSQL ended at its start")
		case <-time.After(10 * time.Millisecond):
			if time.Now().After(end) {
				return errors.Join(fmt.Errorf("PostgreSQL does not answer within %v", patience), s.Kill())
			}
		}
	}
	return nil
}

// Answers reports whether the server accepts connections.
func (s *Server) Answers() bool {
	return s.command("pg_isready", "-q", "-h", "127.0.0.1", "-p", strconv.Itoa(s.port.Number)).Run() == nil
}

// SQL runs statements through psql, and returns one line per row, with | between columns.
func (s *Server) SQL(statements string) (string, error) {
	out, err := s.command("psql", "-X", "-q", "-A", "-t", "-v", "ON_ERROR_STOP=1", "-d", s.URL, "-c", statements).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", statements, err, out)
	}
	return strings.TrimSpace(string(out)), nil
}

// Kill stops the server immediately, without notifying clients. Committed data survives.
func (s *Server) Kill() error {
	if s.process == nil {
		return nil
	}
	_ = s.process.Process.Signal(syscall.SIGQUIT) // immediate shutdown mode
	var late error
	select {
	case <-s.exited:
	case <-time.After(patience):
		_ = s.process.Process.Kill()
		<-s.exited
		late = fmt.Errorf("PostgreSQL did not end within %v", patience)
	}
	s.process = nil
	return late
}

// DataDir returns the data directory.
func (s *Server) DataDir() string { return s.dir + "/data" }
