package pgtest

import "testing"

func TestServer_KeepsCommitsAcrossRestart(t *testing.T) {
	s := Start(t, "wal_level=logical")
	if level := s.SQL(t, "SHOW wal_level"); level != "logical" {
		t.Errorf("wal_level is %s", level)
	}
	s.SQL(t, "CREATE TABLE t (n INT); INSERT INTO t VALUES (7)")
	s.Stop(t)
	if s.process.Answers() {
		t.Error("a server that was stopped answers")
	}
	s.StartAgain(t)
	if n := s.SQL(t, "SELECT n FROM t"); n != "7" {
		t.Errorf("got %q: committed data was lost", n)
	}
}
