package arrows

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	luaArgument = regexp.MustCompile(`\b(KEYS|ARGV)\b`)
	// luaTime matches the start of an argument that Redis parses as a time.
	luaTime = regexp.MustCompile(`(?:'PX', |'PEXPIRE', \w+, )(.*)`)
	// luaText matches an expression that is a string: a formatted number, or an argument whose name ends in Millis.
	luaText = regexp.MustCompile(`^((\w+Millis)[,})]|(string\.)?format\('%(\.0f|d)', .+\)\)|digits\(.+\)\))`)
)

// eachLuaLine calls check for each line of the library's scripts, without its comment.
func eachLuaLine(t *testing.T, check func(path, source, line string)) {
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err == nil && (d.Name() == ".git" || d.Name() == "dev") {
			return filepath.SkipDir
		}
		if err != nil || filepath.Ext(path) != ".lua" {
			return err
		}
		source, err := os.ReadFile(path)
		for line := range strings.Lines(string(source)) {
			code, _, _ := strings.Cut(line, "--")
			check(path, string(source), code)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestLua_NamesItsArguments(t *testing.T) {
	found := 0
	eachLuaLine(t, func(path, _, line string) {
		if !luaArgument.MatchString(line) {
			return
		}
		found++
		if !strings.HasPrefix(line, "local ") || strings.HasPrefix(line, "local function") {
			t.Errorf("%s: name the argument at the top of the script: %s", path, line)
		}
	})
	if found < 100 {
		t.Errorf("only %d lines name arguments", found)
	}
}

// Redis 7.2.0 to 7.2.4 format the Lua number 900000000 as 9e+08, which no command accepts as a time.
func TestLua_PassesTimesAsStrings(t *testing.T) {
	found := 0
	eachLuaLine(t, func(path, source, line string) {
		time := luaTime.FindStringSubmatch(line)
		if time == nil {
			return
		}
		found++
		text := luaText.FindStringSubmatch(time[1])
		if text == nil || text[2] != "" && !strings.Contains(source, "local "+text[2]+" = ARGV[") {
			t.Errorf("%s: %s", path, line)
		}
	})
	if found < 10 {
		t.Errorf("only %d times in scripts", found)
	}
}
