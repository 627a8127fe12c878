package main

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"regexp"
	"slices"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// runPaths implements the paths subcommand.
func runPaths(out io.Writer, args []string) {
	flags := flag.NewFlagSet("paths", flag.ExitOnError)
	pattern := flags.String("rows", "", "regular expression that selects rows")
	times := flags.Int("times", 0, "interleaved repetitions (default 5; 3 for memory and fleets; 15 for redis-1)")
	seconds := flags.Float64("seconds", 1, "duration of a run; below 1, fewer keys are used")
	withPeers := flags.Bool("peers", false, "also measure other libraries")
	against := flags.String("against", "", "also run nearside's subjects in this build of another commit")
	file := flags.String("json", "", "write all samples to this file, one line per subject")
	child := flags.String("child", "", "internal: run one subject against this Redis")
	flags.Parse(args)
	if *child != "" {
		job{row: *pattern, subject: flags.Arg(0), seconds: *seconds, addr: *child}.run(out)
		return
	}
	selected := must(regexp.Compile(*pattern))
	rows := slices.DeleteFunc(pathRows(), func(r row) bool { return !selected.MatchString(r.name) })
	if len(rows) == 0 {
		var names []string
		for _, r := range pathRows() {
			names = append(names, r.name)
		}
		log.Fatalf("no row matches %q; the rows are %v", *pattern, names)
	}
	raw := json.NewEncoder(io.Discard)
	if *file != "" {
		f := must(os.Create(*file))
		defer f.Close()
		raw = json.NewEncoder(f)
	}
	server := must(redistest.Launch())
	defer server.Close()

	for _, r := range rows {
		subjects := slices.DeleteFunc(r.all(), func(s subject) bool { return s.optional && !*withPeers })
		subjects = withOtherBuild(subjects, r.reference.name, *against)
		runs := interleave(len(subjects), cmp.Or(*times, r.times, 5), func(i int) *exec.Cmd {
			return exec.Command(cmp.Or(subjects[i].binary, os.Args[0]), "paths", "-child", server.Addr(), "-seconds", fmt.Sprint(*seconds), "-rows", r.name, subjects[i].name)
		})
		fmt.Fprintf(out, "%s: %s\n\n", r.name, r.about)
		fmt.Fprintf(out, "| subject | %s [min max] | ratio [min max] | client CPU µs/call | Redis CPU µs/call | allocs/call | %s |\n|---|---|---|---|---|---|---|\n", r.unit.name, cmp.Or(r.extra, "-"))
		for i, samples := range runs {
			s, value := median(samples, func(s sample) float64 { return s.Value })
			ratio, costs, extra := "-", "- | - | -", "-"
			if r.reference.measure != nil {
				_, ratio = median(samples, func(s sample) float64 { return s.Ratio })
			}
			if s.CPU > 0 {
				costs = fmt.Sprintf("%.2f | %.2f | %.2f", s.CPU, s.RedisCPU, s.Allocs)
			}
			if r.extra != "" {
				extra = fmt.Sprintf("%.5g", s.Extra)
			}
			fmt.Fprintf(out, "| %s | %s | %s | %s | %s |\n", subjects[i].label(), value, ratio, costs, extra)
			must(0, raw.Encode(map[string]any{"Row": r.name, "Subject": subjects[i].label(), "Unit": r.unit.name, "Samples": samples}))
		}
		fmt.Fprintln(out)
	}
}

// withOtherBuild follows each of nearside's subjects with the same in another binary, unless that is "".
func withOtherBuild(subjects []subject, reference, binary string) (all []subject) {
	for _, s := range subjects {
		all = append(all, s)
		ours := !s.optional && s.name != reference
		if ours && binary != "" {
			s.binary = binary
			all = append(all, s)
		}
	}
	return all
}

// A job is one run of one subject, in a child process.
type job struct {
	row, subject string
	seconds      float64
	addr         string   // of a standalone Redis
	cluster      []string // if set, the job uses these nodes instead
}

// run measures the subject and prints its [sample].
func (j job) run(out io.Writer) {
	for _, r := range pathRows() {
		for _, s := range r.all() {
			if r.name == j.row && s.name == j.subject {
				stop := startProfile()
				m := must(s.measure(j))
				stop()
				fmt.Fprintln(out, r.unit.convert(m.value), 1e6*m.cpu, 1e6*m.redisCPU, m.extra, m.allocs)
				return
			}
		}
	}
	log.Fatalf("unknown row %q or subject %q", j.row, j.subject)
}

// keys scales down a number of keys for runs shorter than a second.
func (j job) keys(n int) int { return max(min(n, 1000), int(float64(n)*min(1, j.seconds))) }

// size scales down a fleet for the very short runs of tests.
func (j job) size(n int) int { return max(min(n, 100), int(float64(n)*min(1, 10*j.seconds))) }
