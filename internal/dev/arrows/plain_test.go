package arrows

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// assignsInHeader reports whether a node is an if or switch statement whose header does more than declare variables.
func assignsInHeader(node ast.Node) bool {
	var init ast.Stmt
	switch statement := node.(type) {
	case *ast.IfStmt:
		init = statement.Init
	case *ast.SwitchStmt:
		init = statement.Init
	}
	if assignment, ok := init.(*ast.AssignStmt); ok {
		return assignment.Tok != token.DEFINE
	}
	return init != nil
}

// headersWithEffects returns the positions of such statements in a file. source is as for parser.ParseFile.
func headersWithEffects(t *testing.T, path string, source any) (found []token.Position) {
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, path, source, 0)
	if err != nil {
		t.Fatal(err)
	}
	for node := range ast.Preorder(file) {
		if assignsInHeader(node) {
			found = append(found, files.Position(node.Pos()))
		}
	}
	return found
}

// eachLibraryFile calls check for each Go file that applications compile.
func eachLibraryFile(t *testing.T, check func(path, relative string)) {
	notLibrary := []string{".git", "examples", "internal/dev", "cache/internal/suite"}
	err := filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
		relative, _ := filepath.Rel(root, path)
		if slices.Contains(notLibrary, filepath.ToSlash(relative)) {
			return fs.SkipDir
		}
		if strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go") {
			check(path, relative)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// A reader who skims conditions overlooks an effect in a header.
func TestLibrary_HasNoEffectsInHeaders(t *testing.T) {
	eachLibraryFile(t, func(path, relative string) {
		for _, at := range headersWithEffects(t, path, nil) {
			t.Errorf("%s:%d: move the effect to a statement of its own", relative, at.Line)
		}
	})
}

// An init function can connect two packages without an import that shows it.
func TestLibrary_HasNoInitFunctions(t *testing.T) {
	eachLibraryFile(t, func(path, relative string) {
		source, err := os.ReadFile(path)
		if err != nil || strings.Contains(string(source), "\nfunc init() {") {
			t.Errorf("%s: pass the dependency, or use internal/hook instead of init: %v", relative, err)
		}
	})
}

func TestHeaders_OnlyDeclarationsAreAllowed(t *testing.T) {
	for statement, want := range map[string]int{
		"if err := f(); err != nil {}":     0,
		"switch x := f(); x {}":            0,
		"if err = f(); err != nil {}":      1,
		"if n++; n > 0 {}":                 1,
		"if ok {} else if f(); ok {}":      1,
		"switch x = f(); { case x == 0: }": 1,
	} {
		if found := headersWithEffects(t, "p.go", "package p\nfunc _() {"+statement+"}"); len(found) != want {
			t.Errorf("%s: found %d effects, want %d", statement, len(found), want)
		}
	}
}
