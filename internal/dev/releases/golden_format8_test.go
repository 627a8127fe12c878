package main

import (
	"fmt"
	"slices"
	"testing"

	"github.com/go-nearside/nearside/cache"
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
		admin.Del(f.t.Context(), "scoped")
		for _, p := range slices.Repeat(f.processes, 5) {
			if got, err := p.call("scoped k"); got != want {
				f.t.Errorf("%s: got %q, %v, want %q", p.release, got, err, want)
			}
		}
		if loads, err := admin.Get(f.t.Context(), "scoped").Int(); loads != 2 {
			f.t.Errorf("%d loads for two releases, %v", loads, err)
		}
	}
	for _, p := range f.processes {
		p.in.Close()
		if err := p.cmd.Wait(); err != nil {
			f.t.Errorf("%s: %v, and it logged %s", p.release, err, p.log)
		}
	}
}
