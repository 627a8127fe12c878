package manual

import (
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "regenerate docs/options.md")

func TestOptions_PageIsCurrent(t *testing.T) {
	t.Chdir(root)
	var page strings.Builder
	page.WriteString("# Options\n\nZero selects the default, and `Off` disables an option that allows it. Each heading links to the full descriptions and\n" +
		"valid ranges, which `go doc` also shows. This page is generated from them by `go generate ./internal/dev/manual`.\n")
	for _, of := range [][2]string{
		{"Policy", "cache/policy.go"}, {"Config", "cache/config.go"}, {"Hooks", "cache/hooks.go"}, {"Options", "lock/options.go"},
		{"Options", "ratelimit/options.go"}, {"Options", "ratelimit/httplimit/middleware.go"}, {"Config", "invalidation/config.go"},
		{"Config", "invalidation/feed/feed.go"}, {"Config", "invalidation/pgfeed/pgfeed.go"}, {"Config", "invalidation/mysqlfeed/mysqlfeed.go"},
		{"Config", "invalidation/kafkafeed/kafkafeed.go"},
		{"Config", "invalidation/streamfeed/streamfeed.go"}, {"Options", "cache/inspect/inspect.go"},
	} {
		file, err := parser.ParseFile(token.NewFileSet(), of[1], nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		url := "https://pkg.go.dev/github.com/go-nearside/nearside/" + path.Dir(of[1]) + "#" + of[0]
		fmt.Fprintf(&page, "\n## [%s.%s](%s)\n\n| Field | Default | Purpose |\n|---|---|---|\n", file.Name, of[0], url)
		for _, field := range fieldsOf(file, of[0]) {
			if !field.Names[0].IsExported() {
				continue
			}
			name := field.Names[0].Name
			purpose, byDefault := summarize(name, field.Doc.Text()+field.Comment.Text())
			if purpose == "" || byDefault == "" {
				t.Errorf("%s: %s needs a comment with its default", of[1], name)
			}
			fmt.Fprintf(&page, "| `%s` | %s | %s |\n", name, byDefault, purpose)
		}
	}
	const name = "docs/options.md"
	if *update {
		if err := os.WriteFile(name, []byte(page.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if read(t, name) != page.String() {
		t.Errorf("%s is outdated: run go generate ./internal/dev/manual", name)
	}
}

var (
	docLink = regexp.MustCompile(`\[([\w.]+)\]`)
	// clauseEnd ends the part of a sentence that fits into a table.
	clauseEnd = regexp.MustCompile(`\.( |$)|; `)
)

// summarize returns the first clause of a field's comment without the field's name, and the first clause of its default.
func summarize(name, comment string) (purpose, byDefault string) {
	text := docLink.ReplaceAllString(strings.Join(strings.Fields(comment), " "), "$1")
	purpose = clauseEnd.Split(text, 2)[0]
	purpose = strings.TrimPrefix(purpose, name+" ")
	purpose = strings.TrimPrefix(purpose, "is ")
	if purpose != "" {
		purpose = strings.ToUpper(purpose[:1]) + purpose[1:]
	}

	if strings.Contains(text, "Required.") {
		return purpose, "**required**"
	}
	_, byDefault, _ = strings.Cut(text, "Default: ")
	return purpose, clauseEnd.Split(byDefault, 2)[0]
}

// fieldsOf returns the fields of a struct type.
func fieldsOf(file *ast.File, name string) (fields []*ast.Field) {
	ast.Inspect(file, func(n ast.Node) bool {
		if spec, ok := n.(*ast.TypeSpec); ok && spec.Name.Name == name {
			fields = spec.Type.(*ast.StructType).Fields.List
		}
		return true
	})
	return fields
}
