// Command servertests prints the tests that use a real Redis, so that only those are repeated on other servers.
//
//	servertests standalone|topologies HARNESS DIR...
//
// A test is marked by a call of package redistest that provides a server, directly or through helpers in its own
// directory or in HARNESS. It counts under topologies if that can be Sentinel or a cluster. Each line of output has a
// directory and a pattern for go test -run.
package main

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// server is the kind of Redis that a test uses. A higher one includes the lower ones.
type server int

const (
	none server = iota
	standalone
	topologies
)

var markers = map[string]server{
	"redistest.Start": standalone, "redistest.Shared": standalone, "redistest.Launch": standalone,
	"redistest.StartSentinel": topologies, "redistest.StartCluster": topologies, "redistest.SharedCluster": topologies,
	"redistest.StartTakeover": topologies,
}

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(args []string) error {
	kinds := map[string]server{"standalone": standalone, "topologies": topologies}
	if len(args) < 3 || kinds[args[0]] == none {
		return errors.New("usage: servertests standalone|topologies HARNESS DIR [more directories]")
	}
	for _, dir := range args[2:] {
		tests, err := testsByServer(args[1], dir)
		if err != nil {
			return err
		}
		if names := tests[kinds[args[0]]]; len(names) > 0 {
			fmt.Printf("%s ^(%s)$\n", dir, strings.Join(names, "|"))
		}
	}
	return nil
}

// testsByServer returns the sorted names of the tests in dir.
func testsByServer(harness, dir string) (map[server][]string, error) {
	g := graph{}
	if err := g.addFiles(filepath.Join(dir, "*_test.go")); err != nil {
		return nil, err
	}
	if g.usesHarness() {
		if err := g.addFiles(filepath.Join(harness, "*.go")); err != nil {
			return nil, err
		}
	}

	tests := map[server][]string{}
	for name := range g {
		if strings.HasPrefix(name, "Test") && name != "TestMain" {
			kind := g.serverOf(name, map[string]bool{})
			tests[kind] = append(tests[kind], name)
		}
	}
	for _, names := range tests {
		slices.Sort(names)
	}
	return tests, nil
}

// graph maps the name of each function, method and variable to the names that it mentions. It ignores types and scopes,
// so it may select a test needlessly, but misses none.
type graph map[string][]string

func (g graph) usesHarness() bool { return slices.Contains(g["TestMain"], "suite.Main") }

func (g graph) addFiles(pattern string) error {
	paths, err := filepath.Glob(pattern)
	if err != nil {
		return err
	}
	for _, path := range paths {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		ast.Inspect(file, g.addDeclaration)
	}
	return nil
}

func (g graph) addDeclaration(node ast.Node) (descend bool) {
	switch d := node.(type) {
	case *ast.FuncDecl:
		name := d.Name.Name
		if d.Recv != nil {
			name = "." + name
		}
		g[name] = append(g[name], mentions(d)...)
		return false
	case *ast.ValueSpec:
		for _, name := range d.Names {
			g[name.Name] = append(g[name.Name], mentions(d)...)
		}
		return false
	}
	return true
}

// mentions returns the names in a declaration. x.f counts as x, as the method .f and as the qualified name x.f.
func mentions(declaration ast.Node) (names []string) {
	selected := map[*ast.Ident]bool{}
	for node := range ast.Preorder(declaration) {
		switch n := node.(type) {
		case *ast.SelectorExpr:
			selected[n.Sel] = true
			names = append(names, "."+n.Sel.Name)
			if x, ok := n.X.(*ast.Ident); ok {
				names = append(names, x.Name+"."+n.Sel.Name)
			}
		case *ast.FuncDecl:
			selected[n.Name] = true
		case *ast.Ident:
			if !selected[n] {
				names = append(names, n.Name)
			}
		}
	}
	return names
}

func (g graph) serverOf(name string, visited map[string]bool) server {
	if visited[name] {
		return none
	}
	visited[name] = true
	kind := markers[name]
	for _, next := range g[name] {
		kind = max(kind, g.serverOf(next, visited))
	}
	return kind
}
