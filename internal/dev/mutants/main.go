// Command mutants checks that the tests find bugs. It injects one bug at a time with go test -overlay, which leaves
// the files unchanged, and runs the test that must then fail.
//
//	go run ./internal/dev/mutants [-run regexp] [-v]
//
// It fails if a mutant survives or does not compile, or if its test does not pass without the bug.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"
)

var mutants = slices.Concat(simulationMutants, cacheMutants, consistencyMutants, dataMutants, rolloutMutants, transportMutants, otherMutants)

func main() {
	pick := flag.String("run", "", "run only the mutants whose name matches")
	verbose := flag.Bool("v", false, "print the output of the tests")
	flag.Parse()
	if flag.NArg() > 0 {
		flag.Usage()
		os.Exit(2)
	}
	if err := run(*pick, *verbose); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(pick string, verbose bool) error {
	chosen, err := regexp.Compile(pick)
	if err != nil {
		return err
	}
	if err := toRoot(); err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "mutants")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	r := &runner{dir: dir, verbose: verbose}
	var failed []error
	tried := 0
	for _, m := range mutants {
		if !chosen.MatchString(m.name) {
			continue
		}
		tried++
		began := time.Now()
		finding, err := r.find(m)
		if err != nil {
			failed = append(failed, fmt.Errorf("%s: %w", m.name, err))
			finding, _, _ = strings.Cut(err.Error(), "\n")
		}
		fmt.Printf("%-60s %s (%v)\n", m.name, finding, time.Since(began).Round(time.Second))
	}
	if tried == 0 {
		return fmt.Errorf("no mutant matches %q; their names are in internal/dev/mutants/list_*.go", pick)
	}
	fmt.Printf("%d of %d were found by a test\n", tried-len(failed), tried)
	return errors.Join(failed...)
}

// toRoot changes to the module's directory, to which the mutants' paths are relative.
func toRoot() error {
	dir, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}").Output()
	if err != nil {
		return fmt.Errorf("run this in the repository: %w", err)
	}
	return os.Chdir(strings.TrimSpace(string(dir)))
}
