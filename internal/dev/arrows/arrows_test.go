// Package arrows tests the structure of the project: imports, requirements, names and the size of generic code.
package arrows

import (
	"encoding/json"
	"errors"
	"fmt"
	"go/build"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
)

const (
	module = "github.com/go-nearside/nearside"
	root   = "../../.."
)

// mayImport lists the top-level directories that a directory may import. Tests may import others.
var mayImport = map[string][]string{
	"cache":        {"invalidation", "metrics", "internal"},
	"invalidation": {"metrics", "internal"},
	"lock":         {"metrics", "internal"},
	"ratelimit":    {"metrics", "internal"},
	"metrics":      {"internal"},
	"internal":     {},

	"invalidation/feed":       {"cache", "metrics", "internal"}, // unlike the bus, it invalidates caches
	"invalidation/streamfeed": {"metrics", "internal"},

	"cache/cmd/nearside-doctor":  {"invalidation", "lock", "ratelimit", "internal"},
	"internal/dev/releases":      {"cache", "invalidation", "lock", "ratelimit"}, // a test program that acts as a service
	"internal/dev/fakelog":       {"invalidation"},
	"internal/dev/tablestest":    {"cache", "invalidation"},
	"internal/dev/debeziumcases": {"cache", "invalidation"}, // shared by the tests of two modules
}

// engineLayers are the packages of the engine. Each may import only those before it.
var engineLayers = []string{"base", "tiers", "tracking", "entry", "loading", "reading", "writing", "auditing"}

// engineLayer returns the position of a directory in engineLayers, or -1.
func engineLayer(dir string) int {
	return slices.IndexFunc(engineLayers, func(layer string) bool { return dir == "cache/internal/engine/"+layer })
}

// testOnly are the packages that only tests, and each other, may import.
var testOnly = []string{"internal/dev/redistest", "internal/dev/telemetrytest", "internal/dev/pgtest", "internal/dev/mysqltest", "internal/dev/debeziumcases", "internal/dev/feedtest", "internal/dev/fakelog", "internal/dev/releases", "internal/dev/anyvalue", "internal/dev/tablestest", "internal/dev/pgproc", "internal/dev/faketime", "internal/dev/luatest", "cache/cachetest", "cache/internal/suite", "cache/internal/enginetest"}

// coreModules are the allowed dependencies of the library.
var coreModules = []string{
	"github.com/cespare/xxhash/v2",
	"github.com/dgraph-io/ristretto/v2",
	"github.com/dunglas/httpsfv",    // structured header fields, without dependencies of its own
	"github.com/klauspost/compress", // Zstandard, for Policy.CompressAbove: half the bytes of S2, many times the speed of compress/flate
	"github.com/redis/go-redis/v9",
	"go.opentelemetry.io/otel",
	"go.opentelemetry.io/otel/metric", // the API's parts are modules of their own
	"go.opentelemetry.io/otel/trace",
	"golang.org/x/sync",
}

// testModules are the additional dependencies of its tests.
var testModules = []string{
	"go.opentelemetry.io/otel/sdk",
	"go.opentelemetry.io/otel/sdk/metric",
	"github.com/alicebob/miniredis/v2",
	"github.com/anishathalye/porcupine",
	"github.com/yuin/gopher-lua", // the interpreter of miniredis, which the simulation reuses between scripts
	"go.uber.org/goleak",
	"pgregory.net/rapid",
}

// topLevel lists the allowed names at the top of the repository, apart from dot files and ignored files.
var topLevel = []string{
	"go.mod", "go.sum", "README.md", "LICENSE", "CHANGELOG.md", "Makefile",
	"cache", "invalidation", "lock", "ratelimit", "metrics", "internal", "examples", "docs",
}

// pkg is a package of the root module, with its slash-separated directory and its non-test imports.
type pkg struct {
	dir     string
	imports []string
}

// wrongArrows describes the forbidden imports of pkgs.
func wrongArrows(pkgs []pkg) (wrong []string) {
	for _, p := range pkgs {
		from, _, _ := strings.Cut(p.dir, "/")
		allowed, known := mayImport[p.dir]
		if !known {
			allowed, known = mayImport[from]
		}
		if !known {
			wrong = append(wrong, fmt.Sprintf("%s: no package may be here", p.dir))
			continue
		}
		forTests := slices.Contains(testOnly, p.dir)
		for _, path := range p.imports {
			if slices.ContainsFunc(testModules, func(m string) bool { return within(path, m) }) {
				if !forTests {
					wrong = append(wrong, fmt.Sprintf("%s imports %s: for tests only", p.dir, path))
				}
				continue
			}
			if !within(path, module) {
				continue
			}
			dir := strings.TrimPrefix(strings.TrimPrefix(path, module), "/")
			to, _, _ := strings.Cut(dir, "/")
			switch {
			case slices.Contains(testOnly, dir) && !forTests:
				wrong = append(wrong, fmt.Sprintf("%s imports %s: for tests only", p.dir, dir))
			case engineLayer(p.dir) >= 0 && engineLayer(dir) > engineLayer(p.dir):
				wrong = append(wrong, fmt.Sprintf("%s imports %s: a higher part of the engine", p.dir, dir))
			case to != from && !slices.Contains(allowed, to):
				wrong = append(wrong, fmt.Sprintf("%s imports %s: %s may import only %q of this module", p.dir, dir, from, allowed))
			}
		}
	}
	return wrong
}

// within reports whether path is the module or package base, or lies below it.
func within(path, base string) bool {
	return path == base || strings.HasPrefix(path, base+"/")
}

// goMod is the relevant part of the output of go mod edit -json.
type goMod struct {
	Require []struct {
		Path     string
		Indirect bool
	}
	Tool []struct{ Path string }
}

// wrongRequirements returns the forbidden directives of the root go.mod.
func wrongRequirements(m goMod) (wrong []string) {
	for _, r := range m.Require {
		if !r.Indirect && !slices.Contains(coreModules, r.Path) && !slices.Contains(testModules, r.Path) {
			wrong = append(wrong, "require "+r.Path)
		}
	}
	for _, t := range m.Tool {
		wrong = append(wrong, "tool "+t.Path)
	}
	return wrong
}

// strayNames returns the names that are not allowed at the top level.
func strayNames(names []string) (stray []string) {
	for _, name := range names {
		switch {
		case strings.HasPrefix(name, "."), slices.Contains(topLevel, name):
		case slices.Contains([]string{".test", ".out", ".prof"}, filepath.Ext(name)), name == "go.work", name == "go.work.sum":
		default:
			stray = append(stray, name)
		}
	}
	return stray
}

// readPackages reads the packages of the root module. It ignores build constraints, so that no file hides an import.
func readPackages() (pkgs []pkg, err error) {
	ctx := build.Default
	ctx.UseAllFiles = true
	err = filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() || path == root {
			return err
		}
		if name := d.Name(); strings.HasPrefix(name, ".") || strings.HasPrefix(name, "_") || name == "testdata" {
			return filepath.SkipDir
		}
		if _, err := os.Stat(filepath.Join(path, "go.mod")); err == nil {
			return filepath.SkipDir
		}
		p, err := ctx.ImportDir(path, 0)
		if noGo := (*build.NoGoError)(nil); errors.As(err, &noGo) {
			return nil
		}
		if err != nil {
			return err
		}
		dir, err := filepath.Rel(root, path)
		pkgs = append(pkgs, pkg{filepath.ToSlash(dir), p.Imports})
		return err
	})
	return pkgs, err
}

func TestImports_FollowTheRules(t *testing.T) {
	pkgs, err := readPackages()
	if err != nil {
		t.Fatal(err)
	}
	if !slices.ContainsFunc(pkgs, func(p pkg) bool { return p.dir == "internal/dev/arrows" }) {
		t.Fatalf("not even this package was found: %v", pkgs)
	}
	for _, w := range wrongArrows(pkgs) {
		t.Error(w)
	}
}

func TestRequirements_AreAllowed(t *testing.T) {
	out, err := exec.Command("go", "mod", "edit", "-json", filepath.Join(root, "go.mod")).Output()
	if err != nil {
		t.Fatal(err)
	}
	var m goMod
	if err := json.Unmarshal(out, &m); err != nil {
		t.Fatal(err)
	}
	for _, w := range wrongRequirements(m) {
		t.Errorf("go.mod: %s: not one of the modules this library may depend on; it belongs in a nested module", w)
	}
}

func TestTopLevel_HasOnlyAllowedNames(t *testing.T) {
	entries, err := os.ReadDir(root)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	for _, name := range strayNames(names) {
		t.Errorf("%s is not allowed at the top of the repository", name)
	}
}

// The following tests verify that the checks detect violations.

func TestImports_ViolationsAreDetected(t *testing.T) {
	tests := []struct {
		from, to string
		ok       bool
	}{
		{"cache", module + "/invalidation", true},
		{"cache", module + "/metrics", true},
		{"cache", module + "/internal/frame", true},
		{"cache/codec", module + "/cache", true},
		{"cache/internal/engine/writing", module + "/cache/internal/engine/tiers", true},
		{"invalidation", module + "/metrics", true},
		{"lock", module + "/metrics", true},
		{"ratelimit", module + "/internal/script", true},
		{"metrics", module + "/internal/telemetry", true},
		{"internal/frame", module + "/internal/script", true},
		{"internal/dev/redistest", "pgregory.net/rapid", true},
		{"cache", "github.com/redis/go-redis/v9", true},
		{"cache", module + "-other/lock", true}, // another module

		{"cache", module + "/lock", false},
		{"cache/internal/engine/writing", module + "/cache/internal/engine/auditing", false},
		{"cache", module + "/ratelimit", false},
		{"cache", module, false},
		{"cache", module + "/internal/dev/redistest", false},
		{"cache", "github.com/alicebob/miniredis/v2", false},
		{"cache", "github.com/alicebob/miniredis/v2/server", false},
		{"invalidation", module + "/cache", false},
		{"invalidation", module + "/lock", false},
		{"lock", module + "/cache", false},
		{"lock", module + "/cache/codec", false},
		{"lock", module + "/ratelimit", false},
		{"lock", module + "/invalidation", false},
		{"ratelimit", module + "/cache", false},
		{"ratelimit", module + "/lock", false},
		{"ratelimit/http", module + "/invalidation", false},
		{"metrics", module + "/cache", false},
		{"metrics", module + "/invalidation", false},
		{"internal/frame", module + "/cache", false},
		{"internal/frame", module + "/metrics", false},
		{"internal/frame", module + "/internal/dev/redistest", false},
		{"internal/dev/redistest", module + "/cache", false},
		{"util", "fmt", false},
	}
	for _, tt := range tests {
		wrong := wrongArrows([]pkg{{"internal/clean", []string{"fmt"}}, {tt.from, []string{"context", tt.to}}})
		if ok := len(wrong) == 0; ok != tt.ok {
			t.Errorf("%s -> %s: allowed is %v, want %v (%q)", tt.from, tt.to, ok, tt.ok, wrong)
		}
	}
}

func TestRequirements_ViolationsAreDetected(t *testing.T) {
	var m goMod
	err := json.Unmarshal([]byte(`{
		"Require": [
			{"Path": "github.com/redis/go-redis/v9"},
			{"Path": "go.uber.org/goleak"},
			{"Path": "go.uber.org/atomic", "Indirect": true},
			{"Path": "github.com/redis/go-redis/v8"}
		],
		"Tool": [{"Path": "honnef.co/go/tools/cmd/staticcheck"}]
	}`), &m)
	if err != nil {
		t.Fatal(err)
	}
	want := []string{"require github.com/redis/go-redis/v8", "tool honnef.co/go/tools/cmd/staticcheck"}
	if got := wrongRequirements(m); !reflect.DeepEqual(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestTopLevel_ViolationsAreDetected(t *testing.T) {
	names := append([]string{".git", ".ci", "cache.test", "cpu.prof", "cover.out", "go.work", "util", "main.go", "pkg"}, topLevel...)
	want := []string{"util", "main.go", "pkg"}
	if got := strayNames(names); !reflect.DeepEqual(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
