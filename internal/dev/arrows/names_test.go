package arrows

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	testFunc   = regexp.MustCompile(`(?m)^func (Test\w*)\(\w+ \*testing\.T\)`)
	nameForm   = regexp.MustCompile(`^Test[A-Z][A-Za-z0-9]*_[A-Z0-9][A-Za-z0-9]*$`)
	caseNumber = regexp.MustCompile(`(^Test|_)[CPST]\d`)
	ruleID     = regexp.MustCompile(`^TestRule(\d+)_`)
)

// testNames returns the names of all tests in the repository.
func testNames(t *testing.T) (names []string) {
	t.Helper()
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		text, err := os.ReadFile(path)
		for _, match := range testFunc.FindAllStringSubmatch(string(text), -1) {
			names = append(names, match[1])
		}
		return err
	})
	if err != nil || len(names) == 0 {
		t.Fatal(len(names), err)
	}
	slices.Sort(names)
	return names
}

// validName reports whether a test is named TestSubject_Behavior, with an optional _Long suffix and
// without a case number.
func validName(name string) bool {
	name = strings.TrimSuffix(name, "_Long")
	return nameForm.MatchString(name) && !strings.HasSuffix(name, "_Long") && !caseNumber.MatchString(name)
}

// TestNames_HaveSubjectAndBehavior checks the names of all tests in the repository, so that go test -run
// can select a feature by its subject.
func TestNames_HaveSubjectAndBehavior(t *testing.T) {
	for _, name := range testNames(t) {
		if !validName(name) {
			t.Errorf("%s: want TestSubject_Behavior or TestSubject_Behavior_Long, without a case number", name)
		}
	}
}

func TestNames_ViolationsAreDetected(t *testing.T) {
	for name, want := range map[string]bool{
		"TestLock_Expires":             true,
		"TestLock_Expires_Long":        true,
		"TestLock_LongName":            true,
		"TestRule9_Holds":              true,
		"TestHTTP_429HasRetryAfter":    true,
		"TestCodec_RejectsInvalidUTF8": true,
		"TestLockExpires":              false,
		"TestLock_Long":                false,
		"TestLock_Long_Long":           false,
		"TestLock_expires":             false,
		"TestLock_Expires_Early":       false,
		"Test_Expires":                 false,
		"TestC12_Expires":              false,
		"TestLock_S4":                  false,
		"TestLock_T7Expires":           false,
	} {
		if got := validName(name); got != want {
			t.Errorf("validName(%q) = %v, want %v", name, got, want)
		}
	}
}

func TestDesign_RulesMatchTests(t *testing.T) {
	text, err := os.ReadFile("../../../docs/design.md")
	if err != nil {
		t.Fatal(err)
	}
	documented, tested := map[string]bool{}, map[string]bool{}
	for _, match := range regexp.MustCompile(`(?m)^\| (\d+) \| `).FindAllStringSubmatch(string(text), -1) {
		documented[match[1]] = true
	}
	for _, name := range testNames(t) {
		if match := ruleID.FindStringSubmatch(name); match != nil {
			tested[match[1]] = true
		}
	}
	if len(documented) == 0 || !maps.Equal(documented, tested) {
		t.Errorf("design.md has rules %v, but tests are named for %v", slices.Sorted(maps.Keys(documented)), slices.Sorted(maps.Keys(tested)))
	}
}
