package main

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestSelection_FollowsHelpersToTheirServers(t *testing.T) {
	write := func(name, source string) (dir string) {
		dir = t.TempDir()
		source = strings.ReplaceAll(source, "; func", "\nfunc")
		if err := os.WriteFile(filepath.Join(dir, name), []byte(source), 0o600); err != nil {
			t.Fatal(err)
		}
		return dir
	}
	harness := write("suite.go", "package suite; func NewWorld() { redistest.Shared(t) }; func Start() {}")
	dir := write("x_test.go", "package x"+
		"; func TestMain() { suite.Main(m) }"+
		"; func TestFake() { Start(); recurse() }; func recurse() { recurse() }"+
		"; func TestDirect() { redistest.Start(t) }"+
		"; func TestHarness() { NewWorld() }"+
		"; func TestMethod() { NewWorld(); p.open() }; func (pair) open() { redistest.StartSentinel(t) }"+
		"; func TestTable() { for range table {} }; var table = []func(){func() { redistest.SharedCluster(t) }}")

	got, err := testsByServer(harness, dir)
	want := map[server][]string{none: {"TestFake"}, standalone: {"TestDirect", "TestHarness"}, topologies: {"TestMethod", "TestTable"}}
	if err != nil || !maps.EqualFunc(got, want, slices.Equal) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}
