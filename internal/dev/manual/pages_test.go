package manual

import (
	"cmp"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const root = "../../.."

var codeBlock = regexp.MustCompile("(?s)```(\\w*)\n(.*?)```")

func read(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Error(err)
	}
	return string(text)
}

// files returns the contents of the repository's files with an extension, by path.
func files(t *testing.T, extension string) map[string]string {
	t.Helper()
	all := map[string]string{}
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && path[0] == '.' && path != "." && !strings.HasPrefix(path, ".github") {
			return fs.SkipDir
		}
		if filepath.Ext(path) == extension {
			all[path] = read(t, path)
		}
		return err
	})
	if err != nil || len(all) == 0 {
		t.Fatalf("found %d files: %v", len(all), err)
	}
	return all
}

func TestLinks_Resolve(t *testing.T) {
	t.Chdir(root)
	pages := files(t, ".md")
	heading, punctuation := regexp.MustCompile(`(?m)^#+ (.*)`), regexp.MustCompile(`[^\w -]`)
	check := func(from, path, anchor string) {
		_, err := os.Stat(path)
		if err != nil || anchor != "" && !slices.ContainsFunc(heading.FindAllStringSubmatch(pages[path], -1), func(h []string) bool {
			return "#"+strings.ReplaceAll(strings.ToLower(punctuation.ReplaceAllString(h[1], "")), " ", "-") == anchor
		}) {
			t.Errorf("%s: broken link to %s%s", from, path, anchor)
		}
	}
	relative, inlineCode := regexp.MustCompile(`\]\(([^):#]*)(#[^)]*)?\)`), regexp.MustCompile("`[^`]*`")
	for name, text := range pages {
		for _, link := range relative.FindAllStringSubmatch(inlineCode.ReplaceAllString(codeBlock.ReplaceAllString(text, ""), ""), -1) {
			check(name, filepath.Join(filepath.Dir(name), cmp.Or(link[1], filepath.Base(name))), link[2])
		}
		if filepath.Dir(name) == "docs" && !strings.Contains(pages["README.md"], "("+name+")") {
			t.Errorf("the README does not link to %s", name)
		}
	}
	mention := regexp.MustCompile(`(docs/[\w-]+\.md)(#[\w-]+)?`)
	for _, extension := range []string{".go", ".lua", ".yml", ".json"} { // logs, errors, alerts and the dashboard
		for name, text := range files(t, extension) {
			for _, link := range mention.FindAllStringSubmatch(text, -1) {
				check(name, link[1], link[2])
			}
		}
	}
}

// A snippet's lines must appear in order in one Go file, so that it is compiled. It may omit lines, such
// as error handling, unless it is a whole program.
func TestSnippets_AreExcerptsOfCompiledCode(t *testing.T) {
	t.Chdir(root)
	var sources [][]string
	for _, text := range files(t, ".go") {
		sources = append(sources, statements(text))
	}
	for name, text := range files(t, ".md") {
		for _, block := range codeBlock.FindAllStringSubmatch(text, -1) {
			snippet := statements(block[2])
			if block[1] == "go" && !slices.ContainsFunc(sources, func(source []string) bool { return isExcerpt(snippet, source) }) {
				t.Errorf("%s: no Go file contains\n%s", name, block[2])
			}
		}
	}
}

// statements returns the lines of Go code without comments and alignment.
func statements(code string) (lines []string) {
	for line := range strings.Lines(code) {
		line, _, _ = strings.Cut(line, "// ")
		if line = strings.Join(strings.Fields(line), " "); line != "" && !strings.HasPrefix(line, "//") {
			lines = append(lines, line)
		}
	}
	return lines
}

func isExcerpt(snippet, source []string) bool {
	if slices.Contains(snippet, "package main") {
		return slices.Equal(snippet, source)
	}
	for _, line := range snippet {
		i := slices.IndexFunc(source, func(s string) bool { return strings.Contains(s, line) })
		if i < 0 {
			return false
		}
		source = source[i+1:]
	}
	return true
}

func TestTroubleshooting_MatchesAlertsAndLogs(t *testing.T) {
	t.Chdir(root)
	page := read(t, "docs/troubleshooting.md")
	for _, alert := range regexp.MustCompile(`alert: (\w+)`).FindAllStringSubmatch(read(t, "metrics/alerts.yml"), -1) {
		if !strings.Contains(page, alert[1]) {
			t.Errorf("the page does not mention %s", alert[1])
		}
	}
	var code strings.Builder
	for name, text := range files(t, ".go") {
		if !strings.HasSuffix(name, "_test.go") {
			code.WriteString(text)
		}
	}
	rows := regexp.MustCompile("(?m)^\\| `([^|]*)` \\|").FindAllStringSubmatch(page, -1)
	if len(rows) == 0 {
		t.Error("the page lists no log messages")
	}
	for _, row := range rows {
		for message := range strings.SplitSeq(row[1], "`, `") {
			if !strings.Contains(code.String(), message) {
				t.Errorf("no log message contains %q", message)
			}
		}
	}
}

// Without the root module, go get selects the version of it that a nested module requires, which may lack fixes.
func TestGoGet_NamesTheRootModule(t *testing.T) {
	t.Chdir(root)
	inRootModule := regexp.MustCompile(`github\.com/go-nearside/nearside(/cache|/lock|/ratelimit|[^/]|$)`)
	commands := 0
	for path, text := range files(t, ".md") {
		for _, command := range regexp.MustCompile(`go get .*nearside.*`).FindAllString(text, -1) {
			commands++
			if !inRootModule.MatchString(command) {
				t.Errorf("%s: %s", path, command)
			}
		}
	}
	if commands == 0 {
		t.Error("the manual has no go get")
	}
}
