package main

import (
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
		if m.test != "" && len(m.packages()) == 0 {
			t.Errorf("%s: test %s does not exist", m.name, m.test)
		}
		if _, err := m.overlay(t.TempDir()); err != nil {
			t.Errorf("%s: %v", m.name, err)
		}
	}
}
