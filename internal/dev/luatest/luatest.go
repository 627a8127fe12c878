// Package luatest checks Lua scripts without running them.
package luatest

import (
	"slices"
	"strings"
	"testing"

	lua "github.com/yuin/gopher-lua"
	"github.com/yuin/gopher-lua/parse"
)

// provided are the global variables of Redis that the scripts use.
var provided = []string{"KEYS", "ARGV", "redis", "string", "table", "math", "error", "ipairs", "pairs", "pcall", "tonumber", "tostring", "type", "unpack"}

// CheckNames fails the test if a linked script uses a constant or a function that is not defined. Redis would report that
// only when it reaches the line.
func CheckNames(t testing.TB, name, source string) {
	t.Helper()
	names, err := Undefined(source)
	if err != nil {
		t.Errorf("%s: %v", name, err)
	}
	if names != nil {
		t.Errorf("%s uses %q, which are undefined, or followed by a suffix that lua.Field does not have", name, names)
	}
}

// Undefined returns the global variables of a script that Redis does not provide.
func Undefined(source string) (names []string, err error) {
	statements, err := parse.Parse(strings.NewReader(source), "script")
	if err != nil {
		return nil, err
	}
	script, err := lua.Compile(statements, "script")
	if err != nil {
		return nil, err
	}
	return appendUndefined(nil, script), nil
}

func appendUndefined(names []string, function *lua.FunctionProto) []string {
	const operationShift, constantMask = 26, 1<<18 - 1 // the instruction format of gopher-lua
	for _, instruction := range function.Code {
		if operation := int(instruction >> operationShift); operation != lua.OP_GETGLOBAL && operation != lua.OP_SETGLOBAL {
			continue
		}
		if name := function.Constants[instruction&constantMask].String(); !slices.Contains(provided, name) {
			names = append(names, name)
		}
	}
	for _, inner := range function.FunctionPrototypes {
		names = appendUndefined(names, inner)
	}
	return names
}
