package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// site is a mechanical mutant: one change to one range of a file.
type site struct {
	file     string
	line     int
	from, to int // offsets in the file
	change   change
	text     string // of the range
}

// change is a mutation operator.
type change uint8

const (
	negate      change = iota // a condition
	dropFromAnd               // an operand
	dropFromOr
	deleteStatement
)

var changeNames = [...]string{negate: "negate", dropFromAnd: "drop", dropFromOr: "drop", deleteStatement: "delete"}

func (s site) String() string {
	text, _, cut := strings.Cut(s.text, "\n")
	if cut {
		text += " ..."
	}
	return fmt.Sprintf("%s:%d: %s %s", filepath.ToSlash(s.file), s.line, changeNames[s.change], text)
}

func (s site) isLua() bool { return filepath.Ext(s.file) == ".lua" }

// sitesUnder returns the sites in the Go and Lua files below some directories, in a fixed order.
func sitesUnder(dirs []string) (sites []site, err error) {
	visit := func(path string, _ fs.DirEntry, err error) error {
		isGo := strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go")
		isLua := strings.HasSuffix(path, ".lua")
		if err != nil || !isGo && !isLua {
			return err
		}
		source, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		if isLua {
			sites = append(sites, luaSites(path, string(source))...)
			return nil
		}
		found, err := goSites(path, string(source))
		sites = append(sites, found...)
		return err
	}

	for _, dir := range dirs {
		if err := filepath.WalkDir(dir, visit); err != nil {
			return nil, err
		}
	}
	return sites, nil
}

// goSites returns the sites of a Go file.
func goSites(path, source string) (sites []site, err error) {
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, path, source, 0)
	if err != nil {
		return nil, err
	}
	add := func(change change, nodes ...ast.Node) {
		for _, node := range nodes {
			from, to := files.Position(node.Pos()), files.Position(node.End())
			sites = append(sites, site{file: path, line: from.Line, from: from.Offset, to: to.Offset, change: change, text: source[from.Offset:to.Offset]})
		}
	}

	for node := range ast.Preorder(file) {
		add(negate, conditionsOf(node)...)
		add(dropFromAnd, operandsOf(node, token.LAND)...)
		add(dropFromOr, operandsOf(node, token.LOR)...)
		add(deleteStatement, effectsOf(node)...)
	}
	return sites, nil
}

// conditionsOf returns the conditions of an if statement, a loop, or a switch without a tag.
func conditionsOf(node ast.Node) (conditions []ast.Node) {
	switch statement := node.(type) {
	case *ast.IfStmt:
		conditions = append(conditions, statement.Cond)
	case *ast.ForStmt:
		if statement.Cond != nil {
			conditions = append(conditions, statement.Cond)
		}
	case *ast.SwitchStmt:
		if statement.Tag != nil {
			return nil
		}
		for _, clause := range statement.Body.List {
			for _, condition := range clause.(*ast.CaseClause).List {
				conditions = append(conditions, condition)
			}
		}
	}
	return conditions
}

// operandsOf returns the operands of a node with a logical operator, except those that continue the same chain.
func operandsOf(node ast.Node, operator token.Token) (operands []ast.Node) {
	binary, ok := node.(*ast.BinaryExpr)
	if !ok || binary.Op != operator {
		return nil
	}
	for _, operand := range []ast.Expr{binary.X, binary.Y} {
		if inner, ok := operand.(*ast.BinaryExpr); !ok || inner.Op != operator {
			operands = append(operands, operand)
		}
	}
	return operands
}

// effectsOf returns the statements of a block or clause without which it still compiles.
func effectsOf(node ast.Node) (effects []ast.Node) {
	var statements []ast.Stmt
	switch block := node.(type) {
	case *ast.BlockStmt:
		statements = block.List
	case *ast.CaseClause:
		statements = block.Body
	case *ast.CommClause:
		statements = block.Body
	}

	for _, statement := range statements {
		switch s := statement.(type) {
		case *ast.AssignStmt:
			if s.Tok != token.DEFINE {
				effects = append(effects, s)
			}
		case *ast.ExprStmt:
			if !isPanic(s.X) { // it may be the statement that ends its function
				effects = append(effects, s)
			}
		case *ast.IncDecStmt, *ast.SendStmt, *ast.DeferStmt, *ast.GoStmt:
			effects = append(effects, s)
		}
	}
	return effects
}

func isPanic(expression ast.Expr) bool {
	call, ok := expression.(*ast.CallExpr)
	if !ok {
		return false
	}
	name, ok := call.Fun.(*ast.Ident)
	return ok && name.Name == "panic"
}
