package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// mutant is one bug.
type mutant struct {
	name   string
	edits  []edit
	test   string   // the pattern of the test that must fail; empty for the simulation
	flags  []string // of that test
	in     string   // its package, if that is not ./cache
	module string   // its module's directory, if that is not the root
}

// arguments returns the arguments of go test that select the mutant's test.
func (m mutant) arguments() []string {
	if m.test == "" { // 800 seeds take less than a minute
		return []string{"-run=TestSimulation_MeetsGuarantees$", "./internal/dev/simulation", "-simulation.seeds=800", "-simulation.shrink=0"}
	}
	return append([]string{"-run=" + m.test, cmp.Or(m.in, "./cache")}, m.flags...)
}

// edit replaces a text that occurs exactly once in a file.
type edit struct{ file, old, new string }

// overlay writes the mutated files and returns the argument for go test -overlay. It also hides the test files that
// are not needed, to save compile time.
func (m mutant) overlay(dir string) (path string, err error) {
	texts := map[string]string{}
	for _, e := range m.edits {
		file, err := filepath.Abs(e.file)
		if err != nil {
			return "", err
		}
		text, ok := texts[file]
		if !ok {
			raw, err := os.ReadFile(file)
			if err != nil {
				return "", err
			}
			text = string(raw)
		}
		if n := strings.Count(text, e.old); n != 1 {
			return "", fmt.Errorf("%s contains this text %d times instead of once: %s", e.file, n, e.old)
		}
		texts[file] = strings.Replace(text, e.old, e.new, 1)
	}
	replace := map[string]string{}
	for file, text := range texts {
		mutated := filepath.Join(dir, fmt.Sprintf("%d%s", len(replace), filepath.Base(file)))
		if err := os.WriteFile(mutated, []byte(text), 0o600); err != nil {
			return "", err
		}
		replace[file] = mutated
	}
	if m.test != "" {
		files, err := spared(filepath.Join(m.module, cmp.Or(m.in, "./cache")), m.test)
		if err != nil {
			return "", err
		}
		for _, file := range files {
			if file, err = filepath.Abs(file); err != nil {
				return "", err
			}
			replace[file] = "" // hides the file
		}
	}
	list, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	path = filepath.Join(dir, "overlay.json")
	return path, os.WriteFile(path, list, 0o600)
}
