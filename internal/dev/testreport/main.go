// Command testreport condenses the output of go test -json. It prints the result of each package, and the output of what
// failed.
//
//	go test -json ./... | testreport [-times file]
//
// It fails if a test or a build failed, or if no test ran.
package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"strings"
)

func main() {
	path := flag.String("times", os.DevNull, "append the seconds, package and name of each test to this file")
	flag.Parse()
	if err := run(*path); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(timesPath string) error {
	times, err := os.OpenFile(timesPath, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	return errors.Join(condense(os.Stdin, os.Stdout, times), times.Close())
}

var (
	errFailed = errors.New("some tests failed")
	errNoTest = errors.New("no test was selected")
)

// event is a line of go test -json.
type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64
}

// line is a line of output, with the test that wrote it, or "" for the package.
type line struct{ test, text string }

// report holds the output of each package until its result is known.
type report struct {
	out, times  io.Writer
	output      map[string][]line  // by package
	finished    map[[2]string]bool // the tests and subtests that passed or were skipped, by package and name
	ran, failed bool
}

func condense(in io.Reader, out, times io.Writer) error {
	r := &report{out: out, times: times, output: map[string][]line{}, finished: map[[2]string]bool{}}
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, 1<<24)
	for lines.Scan() {
		var e event
		if json.Unmarshal(lines.Bytes(), &e) != nil {
			fmt.Fprintln(out, lines.Text())
			continue
		}
		r.handle(e)
	}

	switch {
	case lines.Err() != nil:
		return lines.Err()
	case r.failed:
		return errFailed
	case !r.ran:
		return errNoTest
	}
	return nil
}

func (r *report) handle(e event) {
	switch e.Action {
	case "build-output":
		fmt.Fprint(r.out, e.Output)
	case "output":
		if !strings.HasPrefix(e.Output, "=== ") {
			r.output[e.Package] = append(r.output[e.Package], line{e.Test, e.Output})
		}
	case "pass", "fail", "skip":
		r.failed = r.failed || e.Action == "fail"
		if e.Test == "" {
			r.endPackage(e)
		} else {
			r.endTest(e)
		}
	}
}

func (r *report) endTest(e event) {
	r.finished[[2]string{e.Package, e.Test}] = e.Action != "fail"
	r.ran = r.ran || e.Action != "skip"
	if !strings.Contains(e.Test, "/") {
		fmt.Fprintf(r.times, "%.1f %s %s\n", e.Elapsed, e.Package, e.Test)
	}
}

// endPackage prints the output that does not belong to a successful test. That includes tests that never ended, as
// after a timeout.
func (r *report) endPackage(e event) {
	for _, l := range r.output[e.Package] {
		succeeded := r.finished[[2]string{e.Package, l.test}]
		result := strings.HasPrefix(l.text, "ok ") && !strings.Contains(l.text, "[no tests to run]")
		if e.Action == "fail" && !succeeded || e.Action == "pass" && l.test == "" && result {
			fmt.Fprint(r.out, l.text)
		}
	}
	delete(r.output, e.Package)
}
