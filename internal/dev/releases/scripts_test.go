package main

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// The release command must tag all modules consistently, or else change nothing. It installs the modules from the new tags
// itself, and fails if it cannot.
func TestRelease_TagsEveryModuleOrNone_Long(t *testing.T) {
	redistest.Slow(t)
	run, must := scratchShell(t)
	base := must(`git clone --quiet "$SOURCE" . && git checkout --quiet -B main
		git config user.name Test && git config user.email test@example.com
		cp "$SOURCE"/.ci/{release,published} .ci && .ci/published --pin
		{ echo '## v1.999.0 - Unreleased'; grep -v '^## .*Unreleased$' "$SOURCE/CHANGELOG.md"; } >CHANGELOG.md
		echo | tee -a cache/input_test.go invalidation/pgfeed/doc.go >>docs/design.md # none of these needs a new pin
		git commit --quiet --all --message 'Prepare a release' && git rev-parse HEAD`)
	base = base[strings.LastIndex(base, "\n")+1:]

	const state = "git rev-parse HEAD; git tag; git status --porcelain"
	for _, c := range []struct{ change, want string }{
		{"touch stray.go", "uncommitted changes"},
		{"git checkout --quiet -b other", "branch main"},
		{"echo '## Unreleased' >CHANGELOG.md && git commit -qam heading", "must have a heading"},
		{"echo '## v2.0.0 - Unreleased' >CHANGELOG.md && git commit -qam heading", "must have a heading"},
		{"echo '## v1.1000.0 - 2030-01-01' >>CHANGELOG.md && git commit -qam heading", "must be higher"},
		{"git tag invalidation/pgfeed/v1.999.0", "must be higher"},
		{"echo >>cache/cache.go && git commit -qam change", "the library has changed"},
		{"echo >>cache/internal/store/lua/fill.lua && git commit -qam change", "the library has changed"},
		{"git tag --force v0.4.0", "does not point to"},
	} {
		must(c.change)
		before := must(state)
		if out, err := run(".ci/release --tested"); err == nil || !strings.Contains(out, c.want) || must(state) != before {
			t.Errorf("after %s: %v\n%s", c.change, err, out)
		}
		must(`git checkout --quiet --force -B main ` + base + ` && git clean -qf
			for tag in v0.4.0 invalidation/pgfeed/v1.999.0; do git update-ref -d refs/tags/$tag; done`)
	}

	must(".ci/release --tested")
	for script, want := range map[string]string{
		"git tag --points-at HEAD | xargs":                     "invalidation/kafkafeed/v1.999.0 invalidation/mysqlfeed/v1.999.0 invalidation/pgfeed/v1.999.0 v1.999.0",
		"git tag --points-at da6c672 | xargs":                  "invalidation/kafkafeed/v0.4.0 invalidation/pgfeed/v0.4.0 v0.4.0",
		"grep -h 'nearside v' invalidation/*/go.mod | sort -u": "github.com/go-nearside/nearside v1.999.0",
		"tail -n 1 .ci/releases":                               "v1.999.0",
		"git rev-parse HEAD^; git status --porcelain":          base,
		"sed -n /Unreleased/p CHANGELOG.md":                    "",
	} {
		if got := must(script); got != want {
			t.Errorf("%s printed %q, want %q", script, got, want)
		}
	}
}

func TestExamples_NeedAnUpgradeStepIfTheyNoLongerCompile_Long(t *testing.T) {
	redistest.Slow(t)
	run, must := scratchShell(t)
	// The scratch repository has one release, whose examples use a name that is then removed.
	must(`git init --quiet && git config user.name Test && git config user.email test@example.com
		mkdir -p .ci examples/recipes examples/app examples/other dep invalidation/feed && cp "$SOURCE"/.ci/{examples,skip} .ci
		echo 'module example.com/lib' >go.mod && echo 'module example.com/lib/feed' >invalidation/feed/go.mod
		echo 'package lib; const Old, Kept = 1, 2' >lib.go
		printf 'module example.com/lib/examples\nrequire example.com/lib v0.0.0\n' >examples/go.mod && touch examples/go.sum
		echo 'package recipes; import "example.com/lib"; const _ = lib.Old' | tee examples/app/app.go >examples/recipes/testing_test.go
		echo 'package recipes; import "example.com/lib"; const _ = lib.Kept' >examples/recipes/kept.go
		echo 'package dep' >dep/dep.go && echo 'package other; import _ "example.com/lib/dep"' >examples/other/other.go
		git add --all && git commit --quiet --message Release && git rev-parse HEAD >.ci/releases
		touch CHANGELOG.md && .ci/examples
		echo 'package lib; const Kept = 2' >lib.go`)

	const app, recipe = "- `examples/app/app.go`\n", "- `examples/recipes/testing_test.go`\n"
	const unreleased = "## v2 - Unreleased\n### Upgrading\n"
	for changelog, missing := range map[string]int{
		"":                               2,
		unreleased + app:                 1,
		unreleased + app + recipe:        0,
		unreleased + "### Fixed\n" + app: 2,
		"## v1 - 2027-01-01\n### Upgrading\n" + app: 2,
	} {
		out, err := run("echo '" + changelog + "' >CHANGELOG.md && .ci/examples")
		if strings.Count(out, "no longer compiles") != missing || (err != nil) != (missing > 0) {
			t.Errorf("with the changelog %q: %v\n%s", changelog, err, out)
		}
	}
	if out, err := run("echo '" + unreleased + app + recipe + "' >CHANGELOG.md && echo 'package dep; const _ = none' >dep/dep.go && .ci/examples"); err == nil {
		t.Errorf("a library that does not compile has passed: %s", out)
	}
}

// scratchShell returns functions that run a script in an empty directory. SOURCE is the root of this repository.
func scratchShell(t *testing.T) (run func(script string) (string, error), must func(script string) string) {
	root, err := exec.Command("git", "rev-parse", "--show-toplevel").Output()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	run = func(script string) (string, error) {
		cmd := exec.Command("bash", "-euc", script)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), "SOURCE="+strings.TrimSpace(string(root)), "GOSUMDB=off", "GIT_CONFIG_GLOBAL="+os.DevNull)
		out, err := cmd.CombinedOutput()
		return strings.TrimSpace(string(out)), err
	}
	must = func(script string) string {
		t.Helper()
		out, err := run(script)
		if err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
		return out
	}
	return run, must
}
