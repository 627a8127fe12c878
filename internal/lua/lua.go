// Package lua assembles the scripts that run in Redis.
//
// Redis runs a script from its first line on every call, and so creates each of its functions and tables again. A script is
// therefore written with named constants and shared functions, but sent with the values of those constants and with only the
// functions that it uses. For the same reason, a script handles its common case before it defines the functions for the others.
// Names in capitals are Go constants; see [Field] for those like TOKEN.first.
//
// The sources may not have long brackets or double quotes. Lua converts numbers to strings with only 14 significant digits.
package lua

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// Constants are values that Go defines for scripts, by name.
type Constants struct {
	Numbers map[string]int64
	Strings map[string]string
	Fields  map[string]Field
}

// Field is the bytes [From, To) of a stored string. A script uses the field NAME like a table:
//
//	NAME.first, NAME.last         its positions for the functions of Lua, which count from 1
//	NAME.offset, NAME.lastOffset  the same as arguments of Redis commands, which count from 0
//	NAME.size                     its length
//	NAME.zeros                    that many zero bytes
type Field struct{ From, To int }

// literals returns the Lua text for each name.
func (c Constants) literals() map[string]string {
	all := map[string]string{}
	for name, n := range c.Numbers {
		all[name] = "(" + strconv.FormatInt(n, 10) + ")" // two minus signs would begin a comment
	}
	for name, s := range c.Strings {
		all[name] = quote(s)
	}
	for name, f := range c.Fields {
		all[name+".first"] = strconv.Itoa(f.From + 1)
		all[name+".last"] = strconv.Itoa(f.To)
		all[name+".offset"] = quote(strconv.Itoa(f.From)) // Redis would have to format a number
		all[name+".lastOffset"] = quote(strconv.Itoa(f.To - 1))
		all[name+".size"] = strconv.Itoa(f.To - f.From)
		all[name+".zeros"] = quote(strings.Repeat("\x00", f.To-f.From))
	}
	return all
}

func quote(s string) string {
	text := []byte{'\''}
	for _, b := range []byte(s) {
		if isWordByte(b) {
			text = append(text, b)
		} else {
			text = fmt.Appendf(text, `\%03d`, b)
		}
	}
	return string(text) + "'"
}

// Library has the constants and functions that some scripts share. The zero value is empty.
type Library struct {
	literals    map[string]string
	definitions []definition
}

// definition is a statement that begins with "local" in the first column.
type definition struct {
	names []string
	text  string
}

// With returns a library that also has some constants, and the definitions in some sources. A definition can use the
// earlier ones.
func (l Library) With(constants Constants, sources ...string) Library {
	extended := Library{literals: constants.literals(), definitions: slices.Clone(l.definitions)}
	maps.Copy(extended.literals, l.literals)
	for _, source := range sources {
		for _, statement := range strings.Split("\n"+extended.expand(source), "\nlocal ")[1:] {
			declared := strings.TrimPrefix(statement, "function ")
			declared = declared[:strings.IndexAny(declared, "(=")]
			names := strings.Split(strings.TrimSpace(declared), ", ")
			extended.definitions = append(extended.definitions, definition{names, "local " + statement + "\n"})
		}
	}
	return extended
}

// Link returns the source that Redis runs for a script.
func (l Library) Link(script string) string {
	linked := l.expand(script)
	used := map[string]bool{}
	addNames(used, linked)
	for _, d := range slices.Backward(l.definitions) {
		if slices.ContainsFunc(d.names, func(name string) bool { return used[name] }) {
			linked = d.text + linked
			addNames(used, d.text)
		}
	}
	return linked
}

// expand replaces the constants in a source, and removes its comments.
func (l Library) expand(source string) string {
	var out strings.Builder
	for token := range tokens(source) {
		if literal, known := l.literals[token]; known {
			out.WriteString(literal)
		} else if !strings.HasPrefix(token, "--") {
			out.WriteString(token)
		}
	}
	return out.String()
}

// addNames adds the variables that a source refers to, and possibly other words.
func addNames(names map[string]bool, source string) {
	for token := range tokens(source) {
		if isWordByte(token[0]) {
			variable, _, _ := strings.Cut(token, ".")
			names[variable] = true
		}
	}
}

// tokens splits a source into comments, strings, words with their fields, and single bytes.
func tokens(source string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for rest := source; rest != ""; {
			n := tokenLength(rest)
			if !yield(rest[:n]) {
				return
			}
			rest = rest[n:]
		}
	}
}

func tokenLength(s string) int {
	n := 1
	switch {
	case strings.HasPrefix(s, "--"):
		line, _, _ := strings.Cut(s, "\n")
		return len(line)
	case s[0] == '\'':
		for ; n < len(s) && s[n] != '\''; n++ {
			if s[n] == '\\' {
				n++
			}
		}
		return min(n+1, len(s))
	case isWordByte(s[0]):
		for n < len(s) && continuesWord(s[n:]) {
			n++
		}
	}
	return n
}

func continuesWord(s string) bool {
	beginsField := len(s) > 1 && s[0] == '.' && isWordByte(s[1])
	return beginsField || isWordByte(s[0])
}

func isWordByte(b byte) bool {
	return b == '_' || '0' <= b && b <= '9' || 'a' <= b && b <= 'z' || 'A' <= b && b <= 'Z'
}
