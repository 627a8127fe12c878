package mysqlfeed

import "regexp"

var (
	textType    = regexp.MustCompile(`^((var)?char|(tiny|medium|long)?text|enum|set)\b`)
	collationIn = regexp.MustCompile(` (?:(?:CHARACTER SET |CHARSET=)\w+ )?COLLATE[ =](\w+)| (?:CHARACTER SET |CHARSET=)(\w+)`)
	exactName   = regexp.MustCompile(`(_0900_bin|_nopad_bin|^binary)$`) // the other binary collations ignore trailing spaces
)

// isInexact reports whether the server finds a column's value under several spellings. attributes is the rest of its line in SHOW CREATE
// TABLE, and options is the line of the table's options.
func isInexact(columnType, attributes, options string) bool {
	if !textType.MatchString(columnType) {
		return columnType == "uuid" || columnType == "inet4" || columnType == "inet6"
	}
	for _, line := range []string{attributes, options} {
		if m := collationIn.FindStringSubmatch(quotedText.ReplaceAllString(line, "")); m != nil {
			return !exactName.MatchString(m[1] + m[2])
		}
	}
	return true
}
