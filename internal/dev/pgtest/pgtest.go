// Package pgtest starts a PostgreSQL server for the duration of a test.
package pgtest

import (
	"errors"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/pgproc"
)

// Server is a PostgreSQL server with trust authentication for the superuser postgres.
type Server struct {
	URL string

	process *pgproc.Server
}

// Start starts a new server with settings such as "wal_level=logical". It fails the test if PostgreSQL is not
// installed.
func Start(t testing.TB, settings ...string) *Server {
	t.Helper()
	process, err := pgproc.New(settings...)
	if errors.Is(err, pgproc.ErrMissing) {
		t.Fatalf("pgtest: %v: make test-merge installs it, or says how", err)
	}
	must(t, err)
	t.Cleanup(func() { must(t, process.Close()) })
	return &Server{URL: process.URL, process: process}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("pgtest: %v", err)
	}
}

// StartAgain starts the server with its existing data, and waits until it is ready.
func (s *Server) StartAgain(t testing.TB) {
	t.Helper()
	must(t, s.process.Start())
}

// Stop stops the server immediately, without notifying clients. Committed data survives.
func (s *Server) Stop(t testing.TB) {
	t.Helper()
	must(t, s.process.Kill())
}

// SQL runs statements through psql, and returns one line per row, with | between columns.
func (s *Server) SQL(t testing.TB, statements string) string {
	t.Helper()
	out, err := s.process.SQL(statements)
	must(t, err)
	return out
}

// DataDir returns the data directory, which may be modified while the server is stopped.
func (s *Server) DataDir() string { return s.process.DataDir() }

// Standby starts a streaming replica of s.
func (s *Server) Standby(t testing.TB, settings ...string) *Server {
	t.Helper()
	process, err := s.process.Standby(settings...)
	must(t, err)
	t.Cleanup(func() { must(t, process.Close()) })
	return &Server{URL: process.URL, process: process}
}
