// Command mutants checks that the tests find bugs. It injects them with go test -overlay, which leaves the files
// unchanged.
//
//	go run ./internal/dev/mutants [-run regexp] [-v]
//
// runs the listed mutants, each with the test that must then fail. It fails if a mutant survives or does not compile,
// or if its test does not pass without the bug.
//
//	go run ./internal/dev/mutants -draw 60 [-seed n] [-run regexp] [-tests packages]
//
// draws mechanical mutants from the core of the cache at random, and reports which of them any test finds. Some do not
// change the behavior, so a survivor is not a failure. With -run, only the drawn mutants that match are tested; a
// large number draws all. -tests limits the tests, to see quickly what those of one package miss.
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

var mutants = slices.Concat(simulationMutants, cacheMutants, consistencyMutants, dataMutants, rolloutMutants, tablesMutants, fleetMutants, historyMutants, transportMutants, otherMutants)

var (
	pick     = flag.String("run", "", "run only the mutants whose name matches")
	verbose  = flag.Bool("v", false, "print the output of the listed mutants' tests")
	count    = flag.Int("draw", 0, "draw this many mechanical mutants instead of running the listed ones")
	seed     = flag.Uint64("seed", 1, "the seed of the draw")
	packages = flag.String("tests", strings.Join(core.packages, " "), "the packages whose tests must find the drawn mutants")
)

func main() {
	flag.Parse()
	if flag.NArg() > 0 || *count < 0 {
		flag.Usage()
		os.Exit(2)
	}
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run() error {
	chosen, err := regexp.Compile(*pick)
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

	if *count > 0 {
		of := subject{dirs: core.dirs, packages: strings.Fields(*packages)}
		return runDrawn(dir, of, draw{count: *count, seed: *seed, chosen: chosen}, os.Stdout)
	}
	return runListed(&runner{dir: dir, verbose: *verbose}, chosen)
}

func runListed(r *runner, chosen *regexp.Regexp) error {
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
		return fmt.Errorf("no mutant matches %q; their names are in internal/dev/mutants/list_*.go", chosen)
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
