package main

import (
	"errors"
	"os"
	"strings"
	"testing"
)

func TestRunner_CountsOnlyFailuresThatTheBugCauses(t *testing.T) {
	t.Chdir(t.TempDir())
	for name, text := range map[string]string{
		"go.mod": "module example.com/m\n",
		"m.go":   "package m\n\n// a comment\nconst answer = 42\n",
		"m_test.go": `package m
import "testing"
func TestAnswer_Is42(t *testing.T)  { t.Run("sub", func(t *testing.T) { if answer != 42 { t.Error("wrong answer") } }) }
func TestServer_IsMissing(t *testing.T)  { t.Error("no server") }
func TestServer_IsSkipped(t *testing.T) { t.Skip() }`,
	} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	r := &runner{dir: t.TempDir()}
	for _, tc := range []struct {
		test, old, new string
		want           error
	}{
		{"TestAnswer_Is42", "42", "41", nil},
		{"TestAnswer_Is42", "a comment", "another comment", errSurvived},
		{"TestAnswer_Is42", "42", "undefined", errNoVerdict},
		{"TestServer_IsMissing", "a comment", "another comment", errBaseline},
		{"TestServer_IsSkipped", "42", "41", errBaseline},
		{"TestAnswer_DoesNotExist", "42", "41", errBaseline},
		{"TestAnswer_Is42/missing", "42", "41", errBaseline},
	} {
		finding, err := r.find(mutant{test: tc.test, in: ".", edits: []edit{{"m.go", tc.old, tc.new}}})
		if !errors.Is(err, tc.want) || err == nil && !strings.Contains(finding, "wrong answer") {
			t.Errorf("%s with %q: got %q, %v; want %v", tc.test, tc.new, finding, err, tc.want)
		}
	}
}
