package redistest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// FailSnapshot makes a snapshot fail, as on a full disk. The server then refuses writes with MISCONF until RepairSnapshot.
func (s *Server) FailSnapshot(t testing.TB) {
	t.Helper()
	s.Config(t, "save", "3600 1")
	path := s.snapshotPath(t)
	if err := os.RemoveAll(path); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(path, 0o700); err != nil { // a file cannot take its place
		t.Fatal(err)
	}
	s.save(t, "err")
}

// RepairSnapshot undoes FailSnapshot.
func (s *Server) RepairSnapshot(t testing.TB) {
	t.Helper()
	if err := os.Remove(s.snapshotPath(t)); err != nil {
		t.Fatal(err)
	}
	s.save(t, "ok")
	s.Config(t, "save", "")
}

func (s *Server) snapshotPath(t testing.TB) string {
	get := func(name string) string { return s.Admin().ConfigGet(t.Context(), name).Val()[name] }
	return filepath.Join(get("dir"), get("dbfilename"))
}

// save takes snapshots until one has a status.
func (s *Server) save(t testing.TB, status string) {
	t.Helper()
	Eventually(t, "a snapshot with the status "+status, func() bool {
		done := strings.Contains(s.Admin().Info(t.Context(), "persistence").Val(), "rdb_last_bgsave_status:"+status)
		if !done {
			s.Admin().BgSave(t.Context())
		}
		return done
	})
}

// EvictAll makes a server with an evicting policy evict all that it can, and then restores its maxmemory.
func (s *Server) EvictAll(t testing.TB) {
	t.Helper()
	limit := s.Admin().ConfigGet(t.Context(), "maxmemory").Val()["maxmemory"]
	s.Config(t, "maxmemory", "1")
	Eventually(t, "no key with a TTL is left", func() bool {
		keyspace := s.Admin().Info(t.Context(), "keyspace").Val()
		return !strings.Contains(keyspace, "expires=") || strings.Contains(keyspace, "expires=0")
	})
	s.Config(t, "maxmemory", limit)
}
