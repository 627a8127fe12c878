package main

import (
	"bytes"
	"database/sql"
	"os"
	"strings"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/pgtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestMain(m *testing.M) { redistest.Run(m) }

// TestFencing_DocumentedStatementsWork runs the SQL from the documentation of package lock with a new, a
// repeated and an old fence.
func TestFencing_DocumentedStatementsWork(t *testing.T) {
	doc, err := os.ReadFile("../../lock/doc.go")
	if err != nil {
		t.Fatal(err)
	}
	var statements []string
	for _, block := range strings.Split(string(doc), "\n//\n") {
		block = strings.ReplaceAll(block, "\n//\t", "\n")
		switch block = strings.TrimPrefix(block, "//\t"); {
		case strings.HasPrefix(block, "UPDATE"):
			statements = append(statements, strings.Split(block, "\n")...)
		case strings.HasPrefix(block, "INSERT"):
			statements = append(statements, block)
		}
	}
	if len(statements) != 4 {
		t.Fatalf("the documentation has %d statements: %q", len(statements), statements)
	}
	for driver, url := range map[string]string{"sqlite": ":memory:", "pgx": pgtest.Start(t).URL} {
		db, err := sql.Open(driver, url)
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()
		db.SetMaxOpenConns(1)
		for _, prepare := range []string{
			"CREATE TABLE accounts (id BIGINT PRIMARY KEY, balance BIGINT NOT NULL, fence BIGINT NOT NULL DEFAULT 0)",
			"INSERT INTO accounts (id, balance) VALUES (1, 100)",
		} {
			if _, err := db.Exec(prepare); err != nil {
				t.Fatal(err)
			}
		}
		changed := func(statement string, args ...any) int64 {
			t.Helper()
			result, err := db.Exec(statement, args...)
			if err != nil {
				t.Fatalf("%s: %s: %v", driver, statement, err)
			}
			n, err := result.RowsAffected()
			if err != nil {
				t.Fatal(err)
			}
			return n
		}
		for _, turn := range []struct{ fence, rows int64 }{{5, 1}, {7, 1}, {7, 1}, {6, 0}} {
			if n := changed(statements[0], turn.fence, 1); n != turn.rows {
				t.Errorf("%s: fence %d: %d rows raised, want %d", driver, turn.fence, n, turn.rows)
			}
			var balance int64
			if err := db.QueryRow(strings.ReplaceAll(statements[1], "$2", "$1"), 1).Scan(&balance); err != nil {
				t.Fatal(err)
			}
			if n := changed(statements[2], turn.fence, 1, balance+1); n != turn.rows {
				t.Errorf("%s: fence %d: %d rows written, want %d", driver, turn.fence, n, turn.rows)
			}
			if n := changed(statements[3], turn.fence, 2, 50); n != turn.rows {
				t.Errorf("%s: fence %d: %d rows inserted, want %d", driver, turn.fence, n, turn.rows)
			}
		}
	}
}

func TestFencing_RejectsStaleHolder(t *testing.T) {
	for name, with := range map[string]func() (redis, database string){
		"embedded": func() (string, string) { return "", "" },
		"servers":  func() (string, string) { return "redis://" + redistest.Shared(t).Addr(), pgtest.Start(t).URL },
	} {
		t.Run(name, func(t *testing.T) {
			redis, database := with()
			t.Setenv("REDIS_URL", redis)
			t.Setenv("DATABASE_URL", database)
			var out bytes.Buffer
			if err := run(t.Context(), &out); err != nil {
				t.Fatalf("%v\nafter:\n%s", err, &out)
			}
			if text := out.String(); !strings.Contains(text, "0 row changed") || !strings.Contains(text, "by the second owner") {
				t.Errorf("got:\n%s", text)
			}
		})
	}
}
