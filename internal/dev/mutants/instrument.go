package main

import (
	"cmp"
	"fmt"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// Compiling the tests takes longer than running them. All drawn mutants are therefore compiled in together, each behind
// a switch, and the environment of a test process selects one.

const (
	selectVariable = "NEARSIDE_MUTANT"     // the number of the mutant to switch on
	reachVariable  = "NEARSIDE_MUTANT_LOG" // a file that gets the number of each mutant that would have had an effect
)

// switchFile is added to each package that has mutants.
const switchFile = `package %s

import (
	"os"
	"strconv"
	"sync/atomic"
)

var (
	mutantSelected, _ = strconv.Atoi(os.Getenv(%q))
	mutantLog         = os.Getenv(%q)
	mutantLogged      [%d]atomic.Bool
)

func mutantOn(n int) bool { return n == mutantSelected }

// mutantReached is mutantOn where the mutant has an effect.
func mutantReached(n int) bool {
	if mutantLog != "" && !mutantLogged[n].Swap(true) {
		if log, err := os.OpenFile(mutantLog, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600); err == nil {
			log.WriteString(strconv.Itoa(n) + "\n")
			log.Close()
		}
	}
	return n == mutantSelected
}

// mutantScript selects a script. Every process that has it counts as reaching its mutants.
func mutantScript(script string, mutated map[int]string) string {
	for n, text := range mutated {
		if mutantReached(n) {
			script = text
		}
	}
	return script
}
`

// guards are the texts before and after a Go site, in which # stands for its number.
var guards = [...][2]string{
	negate:          {"(mutantReached(#) != (", "))"},
	dropFromAnd:     {"(!mutantOn(#) && (", ") || mutantReached(#))"},
	dropFromOr:      {"(!mutantOn(#) && (", ") && !mutantReached(#))"},
	deleteStatement: {"if !mutantReached(#) { ", " }"},
}

// instrument returns the new contents of the files that sites change, by path. The number of a site is its position
// plus one.
func instrument(sites []site) (texts map[string]string, err error) {
	byFile := map[string]map[int]site{}
	for i, s := range sites {
		if byFile[s.file] == nil {
			byFile[s.file] = map[int]site{}
		}
		byFile[s.file][i+1] = s
	}

	texts = map[string]string{}
	for _, lua := range []bool{false, true} { // the sites of a Go file refer to its text before a script is replaced in it
		for path, numbered := range byFile {
			source, err := os.ReadFile(path)
			switch {
			case err != nil:
				return nil, err
			case (filepath.Ext(path) == ".lua") != lua:
			case lua:
				err = replaceScript(texts, path, string(source), numbered)
			default:
				texts[path] = guardAll(string(source), numbered)
			}
			if err != nil {
				return nil, err
			}
		}
	}

	for _, path := range slices.Collect(maps.Keys(texts)) {
		file, err := parser.ParseFile(token.NewFileSet(), path, texts[path], parser.PackageClauseOnly)
		if err != nil {
			return nil, err
		}
		texts[filepath.Join(filepath.Dir(path), "mutant_switch.go")] = fmt.Sprintf(switchFile, file.Name, selectVariable, reachVariable, len(sites)+1)
	}
	return texts, nil
}

// guardAll puts each site of a Go file behind its switch. Sites may be nested.
func guardAll(source string, numbered map[int]site) string {
	type insertion struct {
		at, rank, number int // rank and number order those at one offset
		text             string
	}
	var insertions []insertion
	for n, s := range numbered {
		before := strings.ReplaceAll(guards[s.change][0], "#", fmt.Sprint(n))
		after := strings.ReplaceAll(guards[s.change][1], "#", fmt.Sprint(n))
		depth := len(source) - (s.to - s.from) // an inner site begins later and ends earlier
		insertions = append(insertions, insertion{s.from, depth, n, before}, insertion{s.to, -depth, -n, after})
	}
	slices.SortFunc(insertions, func(a, b insertion) int { return cmp.Or(a.at-b.at, a.rank-b.rank, a.number-b.number) })

	var out strings.Builder
	copied := 0
	for _, insertion := range insertions {
		out.WriteString(source[copied:insertion.at])
		out.WriteString(insertion.text)
		copied = insertion.at
	}
	return out.String() + source[copied:]
}

// replaceScript makes the variable that embeds a script select among its mutants. The script must be in the
// subdirectory lua of the package.
func replaceScript(texts map[string]string, path, script string, numbered map[int]site) error {
	mutated := map[int]string{}
	for n, s := range numbered {
		mutated[n] = mutateLua(script, s)
	}
	directive := regexp.MustCompile(`//go:embed lua/` + regexp.QuoteMeta(filepath.Base(path)) + `\nvar \w+ string`)

	candidates, _ := filepath.Glob(filepath.Join(filepath.Dir(path), "..", "*.go"))
	for _, file := range candidates {
		text, changed := texts[file]
		if !changed {
			source, err := os.ReadFile(file)
			if err != nil {
				return err
			}
			text = string(source)
		}
		if found := directive.FindString(text); found != "" {
			_, declaration, _ := strings.Cut(found, "\n")
			texts[file] = strings.Replace(text, found, fmt.Sprintf("%s = mutantScript(%q, %#v)", declaration, script, mutated), 1)
			return nil
		}
	}
	return fmt.Errorf("no variable embeds %s", path)
}
