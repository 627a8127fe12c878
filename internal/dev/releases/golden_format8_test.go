package main

import (
	"errors"
	"fmt"
	"reflect"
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
	f.closeAll()
}

func (f *fleet) closeAll() {
	for _, p := range f.processes {
		p.in.Close()
		if err := p.cmd.Wait(); err != nil {
			f.t.Errorf("%s: %v, and it logged %s", p.release, err, p.log)
		}
	}
}

// A change of codec.Structure or of the notes would make these values misses, or change them.
func TestGolden_StructuresAndNotesAreReadable(t *testing.T) {
	client := openGolden(t, "unreleased")
	typed := reader[typedRow](t, client, "typed", lasting)
	if got, err := typed.Get(t.Context(), "k"); !reflect.DeepEqual(got, newTypedRow("k", "blue")) {
		t.Errorf("got %v, %v", got, err)
	}
	if got, err := typed.Get(t.Context(), "changed"); !errors.Is(err, errLoaded) {
		t.Errorf("a placeholder gave %v, %v", got, err)
	}

	type renamed row
	carts, err := cache.New[string, renamed](client, "structures", nil, lastingCarts)
	if err != nil {
		t.Fatal(err)
	}
	for key, want := range map[string]renamed{"added": {1, "pen"}, "set": {2, "ink"}} {
		if got, err := carts.Get(t.Context(), key); got != want {
			t.Errorf("%s: got %v, %v", key, got, err)
		}
	}
}

// shareStructures checks that each release reads the other's entry of a struct without replacing it, and never takes a placeholder for a value.
func (f *fleet) shareStructures(release string) {
	f.processes = []*process{f.start("today"), f.start(release)}
	admin := f.source.Admin()
	read := func(p *process, key, want string) {
		if got, err := p.call("typed %s", key); got != want {
			f.t.Fatalf("%s: got %q, %v, want %q", p.release, got, err, want)
		}
	}
	for i := range 4 {
		first, second := f.processes[i%2], f.processes[1-i%2]
		for _, key := range []string{"k", "changed"} {
			if _, err := first.call("write-typed %s v%d", key, i); err != nil {
				f.t.Fatal(err)
			}
		}
		admin.Del(f.t.Context(), "typed")
		for range 5 {
			read(first, "k", fmt.Sprintf("v%d,1000000000,1.5", i))
			read(second, "k", fmt.Sprintf("v%d,1000000000,1.5", i))
		}
		if loads := admin.Get(f.t.Context(), "typed").Val(); loads != "1" {
			f.t.Errorf("%s loads after a read by %s, want 1", loads, first.release)
		}
		read(first, "changed", fmt.Sprintf("v%d,1000000000,2", i))
		read(second, "changed", fmt.Sprintf("v%d,1000000000,2", i))
	}
	f.closeAll()
}
