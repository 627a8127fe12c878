// Package mysqltest starts a MySQL or MariaDB server for the duration of a test. The environment variable
// MYSQLTEST_SERVER names the program; the default is mariadbd. The test must import go-sql-driver/mysql, which the
// root module does not require.
package mysqltest

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/fstest"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/dev/testport"
)

// Server is a server whose binary log suits a feed. Its user root has no password.
type Server struct {
	Addr string
	DB   *sql.DB // for root in the database shop, with multiple statements

	dir     string
	args    []string
	process *exec.Cmd
	exited  chan struct{}
}

var program = sync.OnceValue(func() string {
	name := cmp.Or(os.Getenv("MYSQLTEST_SERVER"), "mariadbd")
	if path, err := exec.LookPath(name); err == nil {
		return path
	}
	return filepath.Join("/usr/sbin", name)
})

// MariaDB reports whether the servers are MariaDB.
func MariaDB() bool { return strings.HasPrefix(filepath.Base(program()), "mariadb") }

// baseArgs keep the data small.
func baseArgs(dir string) []string {
	args := []string{"--no-defaults", "--datadir=" + dir, "--innodb-buffer-pool-size=128M", "--innodb-flush-log-at-trx-commit=2", "--innodb-use-native-aio=0", "--innodb-doublewrite=0"}
	if u, err := user.Current(); err == nil {
		args = append(args, "--user="+u.Username)
	}
	if MariaDB() {
		return append(args, "--innodb-log-file-size=16M")
	}
	return append(args, "--innodb-redo-log-capacity=32M")
}

// template holds the files of a new data directory, because creating one takes seconds.
var template = sync.OnceValues(func() (fs.FS, error) {
	dir, err := os.MkdirTemp("", "mysqltest")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	install := exec.Command(program(), append(baseArgs(dir), "--initialize-insecure")...)
	if MariaDB() {
		install = exec.Command("mariadb-install-db", append(baseArgs(dir), "--auth-root-authentication-method=normal", "--skip-test-db")...)
	}
	if out, err := install.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("%v: %w: %s (make test-merge installs MariaDB, or says how)", install, err, out)
	}
	files := fstest.MapFS{}
	return files, fs.WalkDir(os.DirFS(dir), ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || path == "." || path == "auto.cnf" { // each server needs its own UUID
			return err
		}
		files[path] = (&fstest.MapFile{Mode: entry.Type()})
		if !entry.IsDir() {
			files[path].Data, err = os.ReadFile(filepath.Join(dir, path))
		}
		return err
	})
})

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("mysqltest: %v", err)
	}
}

// Ports lie below the ephemeral ones, which any outgoing connection could take while a server is stopped.
const firstPort, ports = 30000, 2768

// Start starts a new server with additional options, and creates the database shop.
func Start(t testing.TB, options ...string) *Server {
	t.Helper()
	files, err := template()
	must(t, err)
	dir, err := os.MkdirTemp("", "mysqltest") // short enough for the socket
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	reserved, err := testport.Reserve(firstPort, ports)
	must(t, err)
	t.Cleanup(reserved.Release)
	port := reserved.Number
	s := &Server{Addr: fmt.Sprint("127.0.0.1:", port), dir: dir}
	must(t, os.CopyFS(s.DataDir(), files))
	s.args = append(baseArgs(s.DataDir()), fmt.Sprint("--port=", port), fmt.Sprint("--server-id=", port), "--bind-address=127.0.0.1",
		"--socket="+dir+"/socket", "--tmpdir="+dir, "--log-error="+dir+"/log", "--log-bin=bin", "--sync-binlog=0", "--binlog-row-metadata=FULL")
	if MariaDB() {
		s.args = append(s.args, "--binlog-format=ROW", "--character-set-server=utf8mb4")
	} else {
		s.args = append(s.args, "--mysqlx=OFF", "--gtid-mode=ON", "--enforce-gtid-consistency", "--performance-schema=OFF")
	}
	s.args = append(s.args, options...)
	t.Cleanup(s.Kill)
	s.StartAgain(t)
	_, err = Open(t, "root@tcp("+s.Addr+")/").Exec("CREATE DATABASE shop")
	must(t, err)
	s.DB = Open(t, s.DSN("root")+"?multiStatements=true")
	return s
}

// Open returns a pool that is closed when the test ends.
func Open(t testing.TB, dsn string) *sql.DB {
	t.Helper()
	db, err := sql.Open("mysql", dsn)
	must(t, err)
	t.Cleanup(func() { db.Close() })
	return db
}

// DSN returns the DSN of the database shop for a user, which may include a password.
func (s *Server) DSN(user string) string { return user + "@tcp(" + s.Addr + ")/shop" }

// DataDir returns the data directory, which may be modified while the server is stopped.
func (s *Server) DataDir() string { return s.dir + "/data" }

// StartAgain starts the server with its existing data, and waits until it is ready.
func (s *Server) StartAgain(t testing.TB) {
	t.Helper()
	process := exec.Command(program(), s.args...)
	exited := make(chan struct{})
	must(t, process.Start())
	s.process = process
	s.exited = exited
	go func() {
		defer close(exited)
		_ = process.Wait() // how it ended does not matter
	}()
	db := Open(t, "root@tcp("+s.Addr+")/?timeout=1s")
	ready := false
	defer db.Close()
	redistest.Within(2*time.Minute, func() bool {
		select {
		case <-exited:
			return true
		case <-time.After(20 * time.Millisecond):
			ready = db.Ping() == nil
			return ready
		}
	})
	if !ready {
		log, _ := os.ReadFile(s.dir + "/log")
		t.Fatalf("mysqltest: the server did not start:\n%s", log)
	}
}

// Kill ends the server as a crash would.
func (s *Server) Kill() {
	if s.process != nil {
		_ = s.process.Process.Kill()
		<-s.exited
		s.process = nil
	}
}

// SQL runs statements in a new session, so that their settings do not outlast them.
func (s *Server) SQL(t testing.TB, statements string) {
	t.Helper()
	if err := s.Try(t, statements); err != nil {
		t.Fatalf("mysqltest: %s: %v", statements, err)
	}
}

// Try is SQL for statements that may fail.
func (s *Server) Try(t testing.TB, statements string) error {
	db := Open(t, s.DSN("root")+"?multiStatements=true")
	defer db.Close()
	_, err := db.ExecContext(context.WithoutCancel(t.Context()), statements)
	return err
}

// Value returns the result of a query for one value.
func (s *Server) Value(t testing.TB, query string) (value string) {
	t.Helper()
	must(t, s.DB.QueryRow(query).Scan(&value))
	return value
}
