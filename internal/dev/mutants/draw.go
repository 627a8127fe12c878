package main

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"regexp"
	"slices"
	"time"
)

// subject is the code that is mutated, and the tests that must notice.
type subject struct {
	dirs     []string
	packages []string // patterns
}

// core is the subject of -draw. Its tests are a part of those that every change must pass: they run without the race
// detector, and without the recipes and the feeds.
var core = subject{
	dirs:     []string{"cache/internal/engine", "cache/internal/frame", "cache/internal/store", "cache/internal/pending", "cache/internal/validity"},
	packages: []string{"./cache/...", "./internal/dev/simulation"},
}

// draw is a random selection of sites.
type draw struct {
	count  int
	seed   uint64
	chosen *regexp.Regexp // applies after the selection
}

// from returns the selection, which depends only on the seed and the code.
func (d draw) from(all []site) []site {
	positions := rand.New(rand.NewPCG(d.seed, 0)).Perm(len(all))[:min(d.count, len(all))]
	slices.Sort(positions)

	var drawn []site
	for _, i := range positions {
		if d.chosen.MatchString(all[i].String()) {
			drawn = append(drawn, all[i])
		}
	}
	return drawn
}

// runDrawn tests drawn mutants, and prints a line for each. dir is for temporary files.
func runDrawn(dir string, of subject, d draw, out io.Writer) error {
	all, err := sitesUnder(of.dirs)
	if err != nil {
		return err
	}
	sites := d.from(all)
	if len(sites) == 0 {
		return errors.New("no drawn mutant matches")
	}
	fmt.Fprintf(out, "testing %d of %d mutants\n", len(sites), len(all))

	texts, err := instrument(sites)
	if err != nil {
		return err
	}
	overlay, err := writeOverlay(dir, texts)
	if err != nil {
		return err
	}
	tests, err := buildTests(dir, overlay, of.packages)
	if err != nil {
		return err
	}
	tests, failing := measure(dir, tests)
	for _, t := range failing {
		fmt.Fprintf(out, "ignoring %s, which fails without a mutant\n", t.name)
	}

	found := 0
	for i, s := range sites {
		began := time.Now()
		reaching := slices.DeleteFunc(slices.Clone(tests), func(t test) bool { return !t.reaches[i+1] })
		result := fmt.Sprintf("SURVIVED %d tests", len(reaching))
		if finder := findFailure(reaching, i+1); finder != "" {
			result = "found by " + finder
			found++
		}
		fmt.Fprintf(out, "%v\n\t%s (%v)\n", s, result, time.Since(began).Round(time.Second))
	}
	fmt.Fprintf(out, "%d of %d were found by a test\n", found, len(sites))
	return nil
}
