package main

import (
	"regexp"
	"strings"
)

// The scripts are matched line by line, because the Lua parser that the tests use reports no offsets. A statement
// that spans lines has no sites.

var (
	luaStringOrComment = regexp.MustCompile(`'(?:[^'\\]|\\.)*'|--.*`)
	luaCondition       = regexp.MustCompile(`\b(?:if|elseif|while) (.*?) (?:then|do)\b`)
	// luaStatement matches a whole line, or the body of a block that begins and ends on it.
	luaStatement  = regexp.MustCompile(`^\s*(?:(?:if .*? then|for .*? do) (.*) end|(.*?))\s*$`)
	luaEffect     = regexp.MustCompile(`^[\w.]+\(.*\)$|^[\w.]+(?:\[.*?\])?(?:, [\w.]+)* = .*[^.,]$`)
	luaExpression = regexp.MustCompile(`^(?:local )?[\w.]+(?:, [\w.]+)* = (.*[^.,])$|^return (.*[^.,])$`)
)

// luaSites returns the sites of a Lua script.
func luaSites(path, source string) (sites []site) {
	offset, number := 0, 0
	for line := range strings.Lines(source) {
		number++
		for _, s := range luaLineSites(maskLua(strings.TrimSuffix(line, "\n"))) {
			sites = append(sites, site{file: path, line: number, from: offset + s.from, to: offset + s.to, change: s.change, text: line[s.from:s.to]})
		}
		offset += len(line)
	}
	return sites
}

// maskLua replaces the strings and the comment of a line with text of the same length that has no syntax.
func maskLua(line string) string {
	return luaStringOrComment.ReplaceAllStringFunc(line, func(text string) string {
		if strings.HasPrefix(text, "--") {
			return strings.Repeat(" ", len(text))
		}
		return strings.Repeat("_", len(text))
	})
}

// luaLineSites returns the changes to a masked line, with their offsets in it.
func luaLineSites(line string) (sites []site) {
	if at := luaCondition.FindStringSubmatchIndex(line); at != nil {
		sites = append(sites, site{from: at[2], to: at[3], change: negate})
		sites = append(sites, luaOperands(line, at[2], at[3])...)
	}

	from, to, _ := eitherGroup(luaStatement, line)
	statement := line[from:to]
	if luaEffect.MatchString(statement) {
		sites = append(sites, site{from: from, to: to, change: deleteStatement})
	}
	if start, end, ok := eitherGroup(luaExpression, statement); ok {
		sites = append(sites, luaOperands(line, from+start, from+end)...)
	}
	return sites
}

// eitherGroup returns the range of whichever of two alternative groups matches.
func eitherGroup(pattern *regexp.Regexp, text string) (from, to int, ok bool) {
	at := pattern.FindStringSubmatchIndex(text)
	switch {
	case at == nil:
		return 0, 0, false
	case at[2] >= 0:
		return at[2], at[3], true
	}
	return at[4], at[5], true
}

// luaOperands returns the sites for the operands of "and" and "or" in a range of a masked line.
func luaOperands(line string, from, to int) (sites []site) {
	operators := []struct {
		text   string
		change change
	}{{", ", 0}, {" or ", dropFromOr}, {" and ", dropFromAnd}} // by precedence; the elements of a list are not dropped

	for i, operator := range operators {
		parts := splitLua(line, from, to, operator.text)
		if len(parts) == 1 {
			continue
		}
		for _, part := range parts {
			if i > 0 {
				sites = append(sites, site{from: part[0], to: part[1], change: operator.change})
			}
			sites = append(sites, luaOperands(line, part[0], part[1])...)
		}
		return sites
	}

	if line[from] == '(' && len(splitLua(line, from, to, " ")) == 1 && line[to-1] == ')' {
		return luaOperands(line, from+1, to-1)
	}
	return nil
}

// splitLua returns the parts of a range between the separators that are outside of brackets.
func splitLua(line string, from, to int, separator string) (parts [][2]int) {
	depth, start := 0, from
	for i := from; i < to; i++ {
		switch {
		case strings.ContainsRune("([{", rune(line[i])):
			depth++
		case strings.ContainsRune(")]}", rune(line[i])):
			depth--
		case depth == 0 && strings.HasPrefix(line[i:to], separator):
			parts = append(parts, [2]int{start, i})
			start = i + len(separator)
		}
	}
	return append(parts, [2]int{start, to})
}

// mutateLua returns a script with the change of a site.
func mutateLua(source string, s site) string {
	replacements := [...]string{negate: "not (" + s.text + ")", dropFromAnd: "true", dropFromOr: "false", deleteStatement: ""}
	return source[:s.from] + replacements[s.change] + source[s.to:]
}
