package main

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/pgtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// The reader of each release must reach the end of the WAL that the other has found.
func TestSync_WorksInAFleetWithTheLastRelease_Long(t *testing.T) {
	redistest.Slow(t)
	release := lastRelease(t)
	source, err := filepath.Abs("testdata/pgmember/main.go")
	if err != nil {
		t.Fatal(err)
	}
	trees := map[string]string{"today": "../../..", release: t.TempDir()}
	extract(t, release, trees[release])
	programs := map[string]string{}
	for name, tree := range trees {
		programs[name] = filepath.Join(t.TempDir(), "pgmember")
		runIn(t, filepath.Join(tree, "invalidation", "pgfeed"), "go", "build", withoutInlining, "-o", programs[name], source)
	}

	for _, synchronous := range []string{"on", "off"} {
		for reader, standby := range map[string]string{"today": release, release: "today"} {
			t.Run(fmt.Sprintf("%s reads, synchronous_commit=%s", reader, synchronous), func(t *testing.T) {
				db, server := pgtest.Start(t, "wal_level=logical", "max_slot_wal_keep_size=1GB", "synchronous_commit="+synchronous), redistest.Start(t)
				db.SQL(t, "CREATE TABLE users (id BIGINT PRIMARY KEY, name TEXT); INSERT INTO users VALUES (1, '')")
				start := func(name string) *process {
					p := startProcess(t, name, exec.Command(programs[name], "-redis", server.Addr(), "-source", db.URL))
					t.Cleanup(func() {
						p.in.Close()
						if err := p.cmd.Wait(); err != nil {
							t.Errorf("%s: %v, and it logged %s", name, err, p.log)
						}
					})
					redistest.Eventually(t, name+" can wait for the feed", func() bool {
						_, err := p.call("write first")
						return err == nil
					})
					return p
				}
				both := []*process{start(reader), start(standby)}

				for n := range 20 {
					want := fmt.Sprint("name", n)
					if _, err := both[n%2].call("write %s", want); err != nil {
						t.Fatal(err)
					}
					for _, p := range both {
						if got, err := p.call("get"); got != want || err != nil {
							t.Fatalf("%s read %q, %v after %s had written %q", p.release, got, err, both[n%2].release, want)
						}
					}
				}
				redistest.Eventually(t, reader+" is the reader", func() bool {
					reads, _ := both[0].call("reads")
					return reads == "true"
				})
			})
		}
	}
}
