package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"strings"
	"testing"
)

func TestPackageNames_IncludeAllThatAnApplicationCanUse(t *testing.T) {
	const source = `package p
		const Limit, limit = 1, 2
		func Open() {}

		type hidden struct{ Promoted, private int }
		func (*hidden) Method() {}

		type Alias = hidden
		type Generic[T any] struct{ *hidden; Field T }
		type Interface interface{ Do(); do() }`

	files := token.NewFileSet()
	file, err := parser.ParseFile(files, "p.go", source, 0)
	if err != nil {
		t.Fatal(err)
	}
	p, err := new(types.Config).Check("p", files, []*ast.File{file}, nil)
	if err != nil {
		t.Fatal(err)
	}

	const want = "p.Alias p.Alias.Method p.Alias.Promoted p.Generic p.Generic.Field p.Generic.Method p.Generic.Promoted p.Interface p.Interface.Do p.Limit p.Open"
	if got := strings.Join(packageNames(p), " "); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
