package arrows

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// programSize builds a program that uses a cache for each of n value types, and returns its size in bytes.
func programSize(t *testing.T, n int) int64 {
	var source strings.Builder
	fmt.Fprintf(&source, "package main\nimport (\"context\"; \"fmt\"; \"time\"; %q)\n", module+"/cache")
	source.WriteString("func main() {\nctx := context.Background()\nclient, _ := cache.OpenLocal(cache.Config{})\n")
	for i := range n {
		fmt.Fprintf(&source, `type T%[1]d struct{ ID int64; Name%[1]d string }
c%[1]d, _ := cache.New(client, "t%[1]d", cache.Single(func(context.Context, int64) (v T%[1]d, _ error) { return }), cache.Policy{TTL: time.Hour})
v%[1]d, _ := c%[1]d.Get(ctx, 1)
fmt.Println(c%[1]d.GetMany(ctx, []int64{1}))
fmt.Println(c%[1]d.Set(ctx, 1, v%[1]d), c%[1]d.Invalidate(ctx, 1))
`, i)
	}
	source.WriteString("}\n")
	dir := t.TempDir()
	file, program := filepath.Join(dir, "main.go"), filepath.Join(dir, "program")
	if err := os.WriteFile(file, []byte(source.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("go", "build", "-C", root, "-o", program, file).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	info, err := os.Stat(program)
	if err != nil {
		t.Fatal(err)
	}
	return info.Size()
}

// Generic code is compiled once per value type of an application, so the protocol must stay in the engine.
func TestBuild_ValueTypeAddsLittleCode_Long(t *testing.T) {
	const types, limit = 10, 150_000
	each := (programSize(t, 1+types) - programSize(t, 1)) / types
	if t.Logf("each value type adds %d bytes", each); each <= 0 || each > limit {
		t.Errorf("want between 1 and %d bytes", limit)
	}
}

// internalPackages returns the import paths of the internal packages that applications compile.
func internalPackages(t *testing.T) (paths []string) {
	pkgs, err := readPackages()
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range pkgs {
		internal := slices.Contains(strings.Split(p.dir, "/"), "internal")
		forTests := within(p.dir, "internal/dev") || slices.ContainsFunc(testOnly, func(dir string) bool { return within(p.dir, dir) })
		if internal && !forTests {
			paths = append(paths, module+"/"+p.dir)
		}
	}
	return paths
}

// See "Compile time" in docs/design.md.
func TestBuild_InternalPackagesHaveNoMethodsOfRedisClients_Long(t *testing.T) {
	list := exec.Command("go", "list", "-C", root, "-export", "-f", "{{.ImportPath}} {{.Export}}")
	list.Args = append(list.Args, internalPackages(t)...)
	list.Stderr = os.Stderr
	archives, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}

	var got []string
	for line := range strings.Lines(string(archives)) {
		pkg, archive, _ := strings.Cut(strings.TrimSpace(line), " ")
		symbols, err := exec.Command("go", "tool", "nm", archive).Output()
		if err != nil {
			t.Fatalf("%s: %v", pkg, err)
		}
		if strings.Contains(string(symbols), "go-redis/v9.baseClient") {
			got = append(got, pkg)
		}
	}
	// The transport uses such a client, which shows that the check would notice one.
	if want := []string{module + "/internal/transport"}; !slices.Equal(got, want) {
		t.Errorf("the methods of redis.Client are in %v, want only %v", got, want)
	}
}

// See "Compile time" in docs/design.md.
func TestBuild_FieldOfALibraryTypeAddsLittleCode_Long(t *testing.T) {
	const limit = 1_000_000
	for pkg, types := range map[string][]string{
		"cache":        {"*cache.Cache[int64, string]", "*cache.Index[string, int64, string]", "*cache.Client"},
		"invalidation": {"*invalidation.Bus"},
		"lock":         {"*lock.Locker", "*lock.Lease"},
		"ratelimit":    {"*ratelimit.Limiter"},
	} {
		for _, field := range types {
			file := filepath.Join(t.TempDir(), "app.go")
			source := fmt.Sprintf("package app\nimport %q\ntype App struct{ Field %s }\n", module+"/"+pkg, field)
			if err := os.WriteFile(file, []byte(source), 0o600); err != nil {
				t.Fatal(err)
			}
			archive := file + ".a"
			if out, err := exec.Command("go", "build", "-C", root, "-o", archive, file).CombinedOutput(); err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			info, err := os.Stat(archive)
			if err != nil {
				t.Fatal(err)
			}
			if t.Logf("%s: %d bytes", field, info.Size()); info.Size() > limit {
				t.Errorf("%s: want at most %d bytes", field, limit)
			}
		}
	}
}
