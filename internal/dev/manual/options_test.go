package manual

import (
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"regexp"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "regenerate docs/options.md")

func TestOptions_PageIsCurrent(t *testing.T) {
	t.Chdir(root)
	docLink := regexp.MustCompile(`\[([\w.]+)\]`)
	var page strings.Builder
	page.WriteString("# Options\n\nGenerated from the field comments by `go generate ./internal/dev/manual`. Zero selects the default, and `Off` disables an option that allows it.\n")
	for _, of := range [][2]string{
		{"Policy", "cache/policy.go"}, {"Config", "cache/config.go"}, {"Hooks", "cache/hooks.go"}, {"Options", "lock/options.go"},
		{"Options", "ratelimit/options.go"}, {"Options", "ratelimit/httplimit/middleware.go"}, {"Config", "invalidation/config.go"},
		{"Config", "invalidation/feed/feed.go"}, {"Config", "invalidation/pgfeed/pgfeed.go"}, {"Config", "invalidation/mysqlfeed/mysqlfeed.go"},
		{"Config", "invalidation/kafkafeed/kafkafeed.go"},
		{"Config", "invalidation/streamfeed/streamfeed.go"}, {"Options", "cache/inspect/inspect.go"},
	} {
		source := read(t, of[1])
		file, err := parser.ParseFile(token.NewFileSet(), of[1], source, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(&page, "\n## %s.%s\n\n| Field | Type | Description |\n|---|---|---|\n", file.Name, of[0])
		for _, field := range fieldsOf(file, of[0]) {
			if !field.Names[0].IsExported() {
				continue
			}
			text := strings.Join(strings.Fields(field.Doc.Text()+field.Comment.Text()), " ")
			if text == "" || file.Name.Name == "cache" && of[0] != "Hooks" && !strings.Contains(text, "Default: ") && !strings.Contains(text, "Required.") {
				t.Errorf("%s: %s needs a comment with its default", of[1], field.Names[0])
			}
			fmt.Fprintf(&page, "| %s | `%s` | %s |\n", field.Names[0], source[field.Type.Pos()-1:field.Type.End()-1], docLink.ReplaceAllString(text, "$1"))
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
