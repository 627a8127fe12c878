package main

import (
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
)

var (
	errSurvived  = errors.New("SURVIVED")
	errBaseline  = errors.New("the test does not pass without the bug")
	errNoVerdict = errors.New("the test did not build or did not finish")
)

// runner runs the tests of mutants.
type runner struct {
	dir       string // for overlays
	verbose   bool
	baselines map[string]error // by command
}

// find runs a mutant's test, first without its bug and then with it, and describes the failure.
func (r *runner) find(m mutant) (finding string, err error) {
	overlay, err := m.overlay(r.dir)
	if err != nil {
		return "", err
	}
	if err := r.baseline(m); err != nil {
		return "", err
	}
	out, err := r.test(m, "-overlay="+overlay)
	if err == nil {
		return "", fmt.Errorf("%w %s", errSurvived, strings.Join(m.arguments(), " "))
	}
	failed := failedTest.FindAllStringSubmatch(out, -1)
	if crash := crashed.FindString(out); failed == nil && crash != "" && !strings.Contains(crash, "test timed out") {
		return fmt.Sprintf("found by a crash: %.140s", crash), nil
	}
	if failed == nil {
		return "", fmt.Errorf("%w:\n%s", errNoVerdict, out)
	}
	finding = "found by " + failed[len(failed)-1][1]
	for _, message := range testMessage.FindAllStringSubmatch(out, -1) {
		if !strings.HasPrefix(message[1], "seed") {
			return fmt.Sprintf("%s: %.140s", finding, message[1]), nil
		}
	}
	return finding, nil
}

var (
	progress    = regexp.MustCompile(`(?m)^\s*(=== |--- PASS).*\n`)
	failedTest  = regexp.MustCompile(`--- FAIL: (\S+)`)
	crashed     = regexp.MustCompile(`(?m)^(panic|fatal error): .*$`)
	testMessage = regexp.MustCompile(`(?m)^\s+\w+_test\.go:\d+: (.*)$`)
)

// baseline checks that a mutant's test runs and passes on the unmodified code. Otherwise its failure would prove
// nothing.
func (r *runner) baseline(m mutant) error {
	command := fmt.Sprint(m.module, m.arguments())
	result, known := r.baselines[command]
	if !known {
		if out, err := r.test(m, "-v"); err != nil || !strings.Contains(out, "--- PASS") || strings.Contains(out, "no tests to run") {
			result = fmt.Errorf("%w: %s\n%s", errBaseline, strings.Join(m.arguments(), " "), progress.ReplaceAllString(out, ""))
		}
		if r.baselines == nil {
			r.baselines = map[string]error{}
		}
		r.baselines[command] = result
	}
	return result
}

func (r *runner) test(m mutant, flag string) (output string, err error) {
	args := []string{"test", flag, "-failfast", "-count=1", "-timeout=10m", "-vet=off", "-ldflags=-s -w"}
	args = append(args, "-gcflags=github.com/go-nearside/nearside/...=-l -dwarf=false") // most of the time goes to the compiler
	command := exec.Command("go", slices.Concat(args, m.arguments())...)
	command.Dir = m.module
	out, err := command.CombinedOutput()
	if r.verbose {
		fmt.Printf("%s\n", out)
	}
	return string(out), err
}
