package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
)

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "paths" { // a child process of runPaths
		main()
		return
	}
	os.Setenv("GORACE", "atexit_sleep_ms=0 "+os.Getenv("GORACE")) // otherwise each child sleeps for a second on exit
	os.Exit(m.Run())
}

// TestRows_RunWithEverySubject checks that every row runs with every subject. The runs are too short to
// measure anything.
func TestRows_RunWithEverySubject(t *testing.T) {
	file := filepath.Join(t.TempDir(), "samples.json")
	runPaths(t.Output(), []string{"-times", "1", "-seconds", "0.01", "-peers", "-json", file})
	f := must(os.Open(file))
	defer f.Close()
	lines := json.NewDecoder(f)
	for _, r := range pathRows() {
		for _, s := range r.all() {
			var got struct {
				Row, Subject string
				Samples      []sample
			}
			if err := lines.Decode(&got); err != nil {
				t.Fatal(err)
			}
			if got.Row != r.name || got.Subject != s.name || len(got.Samples) != 1 || got.Samples[0].Value <= 0 && !r.mayBeZero {
				t.Errorf("got %+v, want one positive sample of %s in %s", got, s.name, r.name)
			}
		}
	}
}
