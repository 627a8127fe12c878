package transport_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Redis 7.2.0 to 7.2.4 format the Lua number 900000000 as 9e+08, which no command accepts as a time.
func TestScript_PassesTimesAsStrings(t *testing.T) {
	times := regexp.MustCompile(`(?:'PX', |'PEXPIRE', KEYS\[\d\], )(.*)`)
	text := regexp.MustCompile(`^(ARGV\[\d+\][,})]|(string\.)?format\('%(\.0f|d)', .+\)\)|digits\(.+\)\))`)
	found := 0
	err := filepath.WalkDir("../..", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".lua" {
			return err
		}
		source, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		for line := range strings.Lines(string(source)) {
			if time := times.FindStringSubmatch(line); time != nil && !strings.HasPrefix(line, "--") {
				if found++; !text.MatchString(time[1]) {
					t.Errorf("%s: %s", path, line)
				}
			}
		}
		return nil
	})
	if err != nil || found < 10 {
		t.Errorf("%d times in scripts, %v", found, err)
	}
}
