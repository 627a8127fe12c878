package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// mutant is one bug.
type mutant struct {
	name   string
	edits  []edit
	test   string   // the pattern of the test that must fail; empty for the simulation
	flags  []string // of that test
	in     string   // its package, if that is not in the cache's suite
	module string   // its module's directory, if that is not the root
}

// arguments returns the arguments of go test that select the mutant's test.
func (m mutant) arguments() []string {
	if m.test == "" { // 800 seeds take less than a minute
		return []string{"-run=TestSimulation_MeetsGuarantees$", "./internal/dev/simulation", "-simulation.seeds=800", "-simulation.shrink=0"}
	}
	return slices.Concat([]string{"-run=" + m.test}, m.packages(), m.flags)
}

// packages returns the packages that declare the mutant's tests, relative to its module.
func (m mutant) packages() (found []string) {
	candidates := []string{m.in}
	if m.in == "" {
		suites, _ := filepath.Glob("cache/internal/suite/*")
		candidates = append(suites, "cache")
	}
	name, _, _ := strings.Cut(m.test, "/")
	selected := regexp.MustCompile(name)
	for _, dir := range candidates {
		if slices.ContainsFunc(testsIn(filepath.Join(m.module, dir)), selected.MatchString) {
			found = append(found, "./"+filepath.Clean(dir))
		}
	}
	return found
}

// testNames caches the results of testsIn, by directory.
var testNames = map[string][]string{}

// testsIn returns the names of the tests in a directory.
func testsIn(dir string) []string {
	if names, ok := testNames[dir]; ok {
		return names
	}
	files, _ := filepath.Glob(filepath.Join(dir, "*_test.go"))
	for _, file := range files {
		source, _ := os.ReadFile(file)
		for _, declaration := range strings.Split(string(source), "\nfunc ")[1:] {
			name, _, _ := strings.Cut(declaration, "(")
			if strings.HasPrefix(name, "Test") {
				testNames[dir] = append(testNames[dir], name)
			}
		}
	}
	return testNames[dir]
}

// edit replaces a text that occurs exactly once in a file.
type edit struct{ file, old, new string }

// overlay writes the mutated files and returns the argument for go test -overlay.
func (m mutant) overlay(dir string) (path string, err error) {
	texts := map[string]string{}
	for _, e := range m.edits {
		text, ok := texts[e.file]
		if !ok {
			raw, err := os.ReadFile(e.file)
			if err != nil {
				return "", err
			}
			text = string(raw)
		}
		if n := strings.Count(text, e.old); n != 1 {
			return "", fmt.Errorf("%s contains this text %d times instead of once: %s", e.file, n, e.old)
		}
		texts[e.file] = strings.Replace(text, e.old, e.new, 1)
	}
	return writeOverlay(dir, texts)
}

// writeOverlay writes new contents for some files to dir, and returns the argument for go test -overlay.
func writeOverlay(dir string, texts map[string]string) (path string, err error) {
	replace := map[string]string{}
	for relative, text := range texts {
		file, err := filepath.Abs(relative)
		if err != nil {
			return "", err
		}
		mutated := filepath.Join(dir, fmt.Sprintf("%d%s", len(replace), filepath.Base(file)))
		if err := os.WriteFile(mutated, []byte(text), 0o600); err != nil {
			return "", err
		}
		replace[file] = mutated
	}
	list, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	path = filepath.Join(dir, "overlay.json")
	return path, os.WriteFile(path, list, 0o600)
}
