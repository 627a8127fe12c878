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
	root, err := exec.Command("git", "rev-parse", "--show-toplevel").Output()
	if err != nil {
		t.Fatal(err)
	}
	clone := t.TempDir()
	run := func(script string) (string, error) {
		cmd := exec.Command("bash", "-euc", script)
		cmd.Dir = clone
		cmd.Env = append(os.Environ(), "SOURCE="+strings.TrimSpace(string(root)), "GOSUMDB=off", "GIT_CONFIG_GLOBAL="+os.DevNull)
		out, err := cmd.CombinedOutput()
		return strings.TrimSpace(string(out)), err
	}
	must := func(script string) string {
		t.Helper()
		out, err := run(script)
		if err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
		return out
	}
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
