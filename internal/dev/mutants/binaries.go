package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// processes is the number of test processes that run at a time. Most tests wait for servers.
const processes = 5

// binary is the compiled test of a package, with all drawn mutants.
type binary struct {
	path string
	dir  string // of the package
}

// test is a top-level test, and what it does without a mutant.
type test struct {
	binary
	name    string
	took    time.Duration
	reaches map[int]bool // the mutants that would have had an effect
}

// buildTests compiles the tests of some packages into dir, and returns all but the long ones.
func buildTests(dir, overlay string, patterns []string) (tests []test, err error) {
	const tested = "{{if or .TestGoFiles .XTestGoFiles}}{{.Dir}}{{end}}"
	listed, err := exec.Command("go", append([]string{"list", "-f", tested}, patterns...)...).Output()
	if err != nil {
		return nil, fmt.Errorf("list %v: %w", patterns, err)
	}

	var binaries []binary
	var builds errgroup.Group
	builds.SetLimit(2)
	for line := range strings.Lines(string(listed)) {
		b := binary{path: filepath.Join(dir, fmt.Sprintf("%d.test", len(binaries))), dir: strings.TrimSpace(line)}
		binaries = append(binaries, b)
		builds.Go(func() error { return b.build(overlay) })
	}
	if err := builds.Wait(); err != nil {
		return nil, err
	}

	for _, b := range binaries {
		names, err := b.command(context.Background(), "-test.list=^(Test|Example|Fuzz)").Output()
		if err != nil {
			return nil, fmt.Errorf("list the tests in %s: %w", b.dir, err)
		}
		for name := range strings.FieldsSeq(string(names)) {
			if !strings.HasSuffix(name, "_Long") {
				tests = append(tests, test{binary: b, name: name})
			}
		}
	}
	return tests, nil
}

func (b binary) build(overlay string) error {
	out, err := exec.Command("go", "test", "-c", "-o", b.path, "-overlay="+overlay, "-vet=off", "-ldflags=-s -w", "-gcflags=-dwarf=false", b.dir).CombinedOutput()
	if err != nil {
		return fmt.Errorf("build the tests in %s: %w\n%s", b.dir, err, out)
	}
	return nil
}

func (b binary) command(ctx context.Context, args ...string) *exec.Cmd {
	command := exec.CommandContext(ctx, b.path, args...)
	command.Dir = b.dir
	command.WaitDelay = time.Second // a child of the test may hold its output open
	return command
}

// measure runs each test in its own process without a mutant, and returns those that pass, fastest first.
func measure(dir string, tests []test) (passing, failing []test) {
	var mu sync.Mutex
	var runs errgroup.Group
	runs.SetLimit(processes)
	for i, t := range tests {
		runs.Go(func() error {
			log := filepath.Join(dir, fmt.Sprintf("%d.log", i))
			began := time.Now()
			_, err := batch{t}.run(context.Background(), 10*time.Minute, reachVariable+"="+log)
			t.took = time.Since(began)
			t.reaches = numbersIn(log)

			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				failing = append(failing, t)
			} else {
				passing = append(passing, t)
			}
			return nil
		})
	}
	_ = runs.Wait() // never fails

	slices.SortFunc(passing, func(a, b test) int { return cmp.Compare(a.took, b.took) })
	return passing, failing
}

// numbersIn returns the numbers in a file, which may not exist.
func numbersIn(path string) map[int]bool {
	text, _ := os.ReadFile(path)
	numbers := map[int]bool{}
	for field := range strings.FieldsSeq(string(text)) {
		n, _ := strconv.Atoi(field)
		numbers[n] = true
	}
	return numbers
}

// batch is some tests of one binary that share a process.
type batch []test

// batchTime is about how long a batch takes. Longer ones start fewer servers, but delay the first failure.
const batchTime = 5 * time.Second

// batchesOf groups tests, and keeps their order as far as possible.
func batchesOf(tests []test) (batches []batch) {
	open := map[binary]int{} // positions in batches
	for _, t := range tests {
		i, ok := open[t.binary]
		if !ok || batches[i].took()+t.took > batchTime {
			i = len(batches)
			open[t.binary] = i
			batches = append(batches, nil)
		}
		batches[i] = append(batches[i], t)
	}
	return batches
}

func (b batch) took() (sum time.Duration) {
	for _, t := range b {
		sum += t.took
	}
	return sum
}

// run runs a batch with an environment variable.
func (b batch) run(ctx context.Context, timeout time.Duration, variable string) (output string, err error) {
	names := make([]string, len(b))
	for i, t := range b {
		names[i] = t.name
	}
	command := b[0].command(ctx, "-test.run=^("+strings.Join(names, "|")+")$", "-test.failfast", "-test.parallel=3", "-test.timeout="+timeout.String())
	command.Env = append(os.Environ(), variable)
	out, err := command.CombinedOutput()
	return string(out), err
}

// failure runs a batch with a mutant, and describes its failure. It returns "" if the batch passes or ctx is done.
func (b batch) failure(ctx context.Context, mutant int) string {
	out, err := b.run(ctx, 30*time.Second+5*b.took(), fmt.Sprintf("%s=%d", selectVariable, mutant))
	if err == nil || ctx.Err() != nil {
		return ""
	}
	if failed := failedTest.FindStringSubmatch(out); failed != nil {
		return failed[1]
	}
	return fmt.Sprintf("a test in %s: %.100s", filepath.Base(b[0].dir), cmp.Or(crashed.FindString(out), err.Error()))
}

// findFailure runs tests with a mutant, and describes the first failure. It returns "" if they pass. A batch must fail
// twice, so that a test that has merely stalled does not count.
func findFailure(tests []test, mutant int) string {
	runs, ctx := errgroup.WithContext(context.Background())
	runs.SetLimit(processes)
	for _, b := range batchesOf(tests) {
		runs.Go(func() error {
			if b.failure(ctx, mutant) == "" {
				return nil
			}
			if again := b.failure(ctx, mutant); again != "" {
				return foundError(again)
			}
			return nil
		})
	}
	if err := runs.Wait(); err != nil {
		return err.Error()
	}
	return ""
}

// foundError stops the other batches of a mutant.
type foundError string

func (e foundError) Error() string { return string(e) }
