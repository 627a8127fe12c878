package manual

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// lookupPages are the pages of docs that are not guides.
var lookupPages = []string{
	"benchmarks.md", "comparison.md", "compatibility.md", "configuration.md", "design.md", "errors.md", "keys.md",
	"limits.md", "metrics.md", "options.md", "reference.md", "verification.md",
}

// guides returns the text of each guide, by path.
func guides(t *testing.T) map[string]string {
	t.Helper()
	all := map[string]string{}
	for path, text := range files(t, ".md") {
		if filepath.Dir(path) == "docs" && !slices.Contains(lookupPages, filepath.Base(path)) {
			all[path] = text
		}
	}
	if len(all) == 0 {
		t.Fatal("found no guides")
	}
	return all
}

func TestGuides_BeginWithASummary(t *testing.T) {
	t.Chdir(root)
	summary := regexp.MustCompile(`\A# .*\n\n> `)
	for path, text := range guides(t) {
		if !summary.MatchString(text) {
			t.Errorf("%s has no summary below its title", path)
		}
	}
}

func TestGuides_LeaveOlderReleasesToUpgrading(t *testing.T) {
	t.Chdir(root)
	pages := guides(t)
	pages["docs/limits.md"] = read(t, "docs/limits.md")
	delete(pages, "docs/upgrading.md")
	olderRelease := regexp.MustCompile(`(?i)\bv0\.\d+\.\d+|older\s+releases?`)
	for path, text := range pages {
		if mention := olderRelease.FindString(text); mention != "" {
			t.Errorf("%s mentions %q, which belongs in docs/upgrading.md", path, mention)
		}
	}
}

func TestSimulationExceptions_LinkToTheExactLimits(t *testing.T) {
	t.Chdir(root)
	rows := regexp.MustCompile(`(?m)^\|.*\*".*$`).FindAllString(read(t, "docs/verification.md"), -1)
	if len(rows) == 0 {
		t.Fatal("the page lists no exceptions")
	}
	for _, row := range rows {
		if !strings.Contains(row, "](limits.md#") {
			t.Errorf("no link to docs/limits.md in %s", row)
		}
	}
}

func TestErrors_AreAllOnTheirPage(t *testing.T) {
	t.Chdir(root)
	page := read(t, "docs/errors.md")
	declaration := regexp.MustCompile(`(?m)^(?:var |\t)(Err[A-Z]\w*) += `)
	found := 0
	for path, text := range files(t, ".go") {
		if !slices.Contains([]string{"cache", "lock", "ratelimit"}, filepath.Dir(path)) {
			continue
		}
		for _, match := range declaration.FindAllStringSubmatch(text, -1) {
			found++
			if !strings.Contains(page, "`"+match[1]+"`") {
				t.Errorf("docs/errors.md does not mention %s of %s", match[1], path)
			}
		}
	}
	if found == 0 {
		t.Error("found no errors")
	}
}
