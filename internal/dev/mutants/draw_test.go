package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/yuin/gopher-lua/parse"
)

func TestDraw_ReportsEachMutantOfASmallPackage(t *testing.T) {
	t.Chdir(t.TempDir())
	for name, text := range map[string]string{
		"go.mod":      "module example.com/m\ngo 1.27\n",
		"p/lua/s.lua": "if a then\n  x = 1\nend\n",
		"p/p.go": `package p
import _ "embed"
//go:embed lua/s.lua
var script string
var calls int
func InRange(n int) bool {
	calls++
	if n < 0 || n > 9 { return false }
	return true
}
func Unused(p *int) bool { return p != nil && *p > 0 }
`,
		"p/p_test.go": `package p
import ("strings"; "testing")
func TestRange_HasALowerBound(t *testing.T) { if InRange(-1) || !InRange(5) { t.Fail() } }
func TestScript_Assigns(t *testing.T) { if !strings.Contains(script, "x = 1") { t.Fail() } }
func TestBroken_AlwaysFails(t *testing.T) { InRange(10); t.Fail() }
func TestRange_HasAnUpperBound_Long(t *testing.T) { if InRange(10) { t.Fail() } }
`,
	} {
		if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	var out strings.Builder
	all := draw{count: 100, chosen: regexp.MustCompile("")}
	if err := runDrawn(t.TempDir(), subject{dirs: []string{"p"}, packages: []string{"./p"}}, all, &out); err != nil {
		t.Fatal(err)
	}
	const want = `testing 8 of 8 mutants
ignoring TestBroken_AlwaysFails, which fails without a mutant
p/lua/s.lua:1: negate a
	SURVIVED 2 tests
p/lua/s.lua:2: delete x = 1
	found by TestScript_Assigns
p/p.go:7: delete calls++
	SURVIVED 1 tests
p/p.go:8: negate n < 0 || n > 9
	found by TestRange_HasALowerBound
p/p.go:8: drop n < 0
	found by TestRange_HasALowerBound
p/p.go:8: drop n > 9
	SURVIVED 0 tests
p/p.go:11: drop p != nil
	SURVIVED 0 tests
p/p.go:11: drop *p > 0
	SURVIVED 0 tests
3 of 8 were found by a test
`
	if got := regexp.MustCompile(` \(\w+s\)`).ReplaceAllString(out.String(), ""); got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}

func TestDraw_DependsOnlyOnItsSeed(t *testing.T) {
	all := make([]site, 1000)
	for i := range all {
		all[i].line = i
	}
	first := draw{count: 60, seed: 1, chosen: regexp.MustCompile("")}
	second := draw{count: 60, seed: 2, chosen: first.chosen}
	drawn := first.from(all)
	if len(slices.Compact(slices.Clone(drawn))) != 60 || !slices.Equal(drawn, first.from(all)) || slices.Equal(drawn, second.from(all)) {
		t.Errorf("seed 1 drew %v, and seed 2 %v", drawn, second.from(all))
	}
}

// A mutant with a syntax error would count as found.
func TestDraw_EveryMutantOfTheCoreParses(t *testing.T) {
	t.Chdir("../../..")
	sites, err := sitesUnder(core.dirs)
	if err != nil {
		t.Fatal(err)
	}
	scripts := 0
	for _, s := range sites {
		if !s.isLua() {
			continue
		}
		scripts++
		source, err := os.ReadFile(s.file)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := parse.Parse(strings.NewReader(mutateLua(string(source), s)), s.file); err != nil {
			t.Errorf("%v: %v", s, err)
		}
	}
	if scripts == 0 {
		t.Error("no script has a mutant")
	}

	texts, err := instrument(sites)
	if err != nil {
		t.Fatal(err)
	}
	for path, text := range texts {
		if _, err := goSites(path, text); err != nil {
			t.Error(err)
		}
	}
}

func TestLuaSites_CoverConditionsOperandsAndStatements(t *testing.T) {
	const script = `local ok = a and (b or f(c, 'x or y')) -- this and that
if not ok or n > 1 then redis.call('SET', k) end
n, m = 1, p and q
return {ok or nil}
`
	var got []string
	for _, s := range luaSites("s", script) {
		got = append(got, s.String())
	}
	want := []string{
		"s:1: drop a", "s:1: drop (b or f(c, 'x or y'))", "s:1: drop b", "s:1: drop f(c, 'x or y')",
		"s:2: negate not ok or n > 1", "s:2: drop not ok", "s:2: drop n > 1", "s:2: delete redis.call('SET', k)",
		"s:3: delete n, m = 1, p and q", "s:3: drop p", "s:3: drop q",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q\nwant %q", got, want)
	}
}
