package main

import (
	"fmt"
	"testing"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestGolden_EntryWithLookupsIsServedOnlyAfterALoadHasShownItsKeys(t *testing.T) {
	c, err := cache.New(openGolden(t, "unreleased"), "lookups", loadForTenant("red"), lasting)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := c.GetCached(t.Context(), "k"); err != cache.ErrNotCached {
		t.Errorf("before any load: %q, %v", got, err)
	}
	for _, read := range [][2]string{{"other", "red"}, {"k", "blue"}} {
		if got, err := c.Get(t.Context(), read[0]); got != read[1] {
			t.Errorf("%s: got %q, %v", read[0], got, err)
		}
	}
}

// shareLookups checks that a release follows the writes of entries with lookups, whose section it does not know, and caches them.
func (f *fleet) shareLookups(release string) {
	f.processes = []*process{f.start("today"), f.start(release)}
	admin := f.source.Admin()
	for i := range 4 {
		want := fmt.Sprint("v", i)
		if _, err := f.processes[i%2].call("write-scoped k %s", want); err != nil {
			f.t.Fatal(err)
		}
		redistest.Eventually(f.t, "both releases have cached the row", func() bool {
			admin.Del(f.t.Context(), "scoped")
			for _, p := range f.processes {
				if got, err := p.call("scoped k"); got != want {
					f.t.Fatalf("%s: got %q, %v, want %q", p.release, got, err, want)
				}
			}
			return admin.Exists(f.t.Context(), "scoped").Val() == 0
		})
	}
	for _, p := range f.processes {
		p.in.Close()
		if err := p.cmd.Wait(); err != nil {
			f.t.Errorf("%s: %v, and it logged %s", p.release, err, p.log)
		}
	}
}
