package store

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/luatest"
)

// literalPosition matches an access to stored bytes at a position beyond the first that has no name.
var literalPosition = regexp.MustCompile(`(string\.(sub|byte)|read32|read64|overwrite|readRange)\(\w+, (1, )?-?([2-9]|\d\d)|'[GS]ETRANGE', \w+, [1-9]`)

func TestScripts_UseOnlyDefinedNames(t *testing.T) {
	files, _ := filepath.Glob("lua/*.lua")
	equal(t, "the scripts are found", len(files) > 10, true)
	for _, file := range files {
		source, err := os.ReadFile(file)
		equal(t, "the error", err, nil)
		luatest.CheckNames(t, file, Library.Link(string(source)))
		equal(t, file+": a literal position", literalPosition.FindString(string(source)), "")
	}
}
