package lua

import (
	"slices"
	"strings"
	"testing"

	interpreter "github.com/yuin/gopher-lua"

	"github.com/go-nearside/nearside/internal/dev/luatest"
)

func run(t *testing.T, source string) string {
	t.Helper()
	state := interpreter.NewState()
	defer state.Close()
	if err := state.DoString(source); err != nil {
		t.Fatalf("%v in\n%s", err, source)
	}
	return state.Get(-1).String()
}

func TestLink_ReplacesConstants(t *testing.T) {
	library := Library{}.With(Constants{
		Numbers: map[string]int64{"LOW": -1, "LOWER": -2},
		Strings: map[string]string{"TEXT": "a'\\\n\x001\xff--"},
		Fields:  map[string]Field{"FIELD": {From: 2, To: 5}},
	})
	for script, want := range map[string]string{
		"return 5-LOW + LOWER": "4",
		"return TEXT":          "a'\\\n\x001\xff--",
		"return string.sub('abcdefg', FIELD.first, FIELD.last)":                       "cde",
		"return type(FIELD.offset) .. FIELD.offset .. FIELD.lastOffset .. FIELD.size": "string243",
		"return 'x'..FIELD.zeros..'y'":                                                "x\x00\x00\x00y",
		`return 'LOW \' -- LOW' -- it's LOW`:                                          "LOW ' -- LOW",
		"local t = {}\nt.LOW = 7\nreturn t.LOW":                                       "7",
	} {
		if got := run(t, library.Link(script)); got != want {
			t.Errorf("%s: got %q, want %q", script, got, want)
		}
	}
}

func TestLink_AddsOnlyTheDefinitionsThatAreUsed(t *testing.T) {
	base := Library{}.With(Constants{Numbers: map[string]int64{"ONE": 1}}, `
-- unused is mentioned here.
local function unused() return 0 end
local first, second = ONE, {value = 2}
local function inner()
  local sum = first + second.value
  return sum
end`)
	library := base.With(Constants{}, "local function outer() return inner() + ONE, 'unused' end")

	linked := library.Link("return (outer()) -- not unused")
	if got := run(t, linked); got != "4" || strings.Contains(linked, "function unused") {
		t.Errorf("got %s from\n%s", got, linked)
	}
	if linked := base.Link("return outer"); linked != "return outer" {
		t.Errorf("With has changed its receiver, which links\n%s", linked)
	}
}

func TestLink_LeavesUnknownNamesForTheTestsToFind(t *testing.T) {
	library := Library{}.With(Constants{Fields: map[string]Field{"FIELD": {To: 1}}}, "local function f() return missing(FIELD.frist) end")
	names, err := luatest.Undefined(library.Link("typo = f(KEYS[1])"))
	if want := []string{"typo", "missing", "FIELD"}; err != nil || !slices.Equal(names, want) {
		t.Errorf("found %q, %v; want %q", names, err, want)
	}
}
