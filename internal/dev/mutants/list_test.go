package main

import (
	"cmp"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Each edit must still apply and each test must exist, because CI does not run the mutants themselves.
func TestMutants_MatchTheCode(t *testing.T) {
	t.Chdir("../../..")
	names := map[string]bool{}
	for _, m := range mutants {
		if names[m.name] {
			t.Errorf("%s: duplicate name", m.name)
		}
		names[m.name] = true
		if name, _, _ := strings.Cut(strings.NewReplacer("^", "", "$", "").Replace(m.test), "/"); name != "" {
			if exec.Command("grep", "-rqE", "--include=*_test.go", "^func .*("+name+")", filepath.Join(m.module, cmp.Or(m.in, "cache"))).Run() != nil {
				t.Errorf("%s: test %s does not exist", m.name, name)
			}
		}
		m.test = "" // skips parsing the test files
		if _, err := m.overlay(t.TempDir()); err != nil {
			t.Errorf("%s: %v", m.name, err)
		}
	}
}
