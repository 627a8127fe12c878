package mysqlfeed

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/go-mysql-org/go-mysql/replication"
)

// query handles an event that holds SQL.
func (r *reader) query(ctx context.Context, data []byte) error {
	tx := r.open()
	event, err := r.parse(data)
	if err != nil {
		tx.batch.All("a statement cannot be decoded: " + err.Error())
		return r.endStatement(ctx)
	}
	e := event.(*replication.QueryEvent)
	text := string(e.Query)
	s := parseStatement(text, string(e.Schema))
	switch {
	case text == "BEGIN", strings.HasPrefix(text, "XA START "):
		tx.standalone = false
	case text == "COMMIT", text == "ROLLBACK": // a rollback is logged only if it leaves changes behind
		return r.commit(ctx)
	case strings.HasPrefix(text, "XA END "):
		tx.xa = strings.TrimPrefix(text, "XA END ")
	case strings.HasPrefix(text, "XA COMMIT "):
		r.commitPrepared(strings.TrimPrefix(text, "XA COMMIT "))
		return r.commit(ctx)
	case strings.HasPrefix(text, "XA ROLLBACK "):
		delete(r.prepared, strings.TrimPrefix(text, "XA ROLLBACK "))
		return r.commit(ctx)
	default:
		if s.changesRows {
			r.loggedAsStatement()
		}
		if s.definesTables {
			if err := r.define(ctx, s); err != nil {
				return err
			}
		}
	}
	return r.endStatement(ctx)
}

// loggedAsStatement invalidates all tables, because triggers, views and functions let a statement change any.
func (r *reader) loggedAsStatement() {
	r.open().batch.Warn("a write was logged as a statement instead of rows", "set binlog_format to ROW in every session that writes")
}

// statement is logged SQL. It is classified by its first words and searched for names, which errs on the side of
// invalidating more, whereas a parser would fail on syntax that it does not know.
type statement struct {
	text, database string // in lowercase

	// What it may do. An unknown statement may both change rows and define tables.
	changesRows, definesTables, dropsDatabase bool

	// onlyCreates means that it leaves the existing tables as they are. The rows of a new table are logged separately.
	onlyCreates bool
}

var (
	// skipped matches comments, and the delimiters of those that the server executes.
	skipped = regexp.MustCompile(`^(?:\s+|/\*m?!\d*|\*/|/\*(?s:.*?)\*/|--\n|(?:--[\x00- ]|#)[^\n]*)`)
	word    = regexp.MustCompile(`^\w+`)

	// harmlessStart matches statements that change no rows, including the heartbeats of Amazon RDS.
	harmlessStart = regexp.MustCompile(`^(?:(?:savepoint|release|rollback to|grant|revoke|flush|analyze (?:local |no_write_to_binlog )?tables?|optimize|set password|set default role|install|uninstall)` +
		`|(?:create|create or replace|alter|drop|rename) (?:user|role|trigger|procedure|function|event|definer|server|view|algorithm)` +
		`|(?:create|create unique|create fulltext|create spatial) index) `)
	rdsHeartbeat      = regexp.MustCompile("^\\s*(?:insert into|replace into|delete from|update) `?mysql`?\\.`?rds_\\w+`?[\\s(]")
	statementSettings = regexp.MustCompile(`^\s*set\s+statement(?:\s*\w+\s*=\s*(?:[\w.]+|'\w*')\s*,?)+\s+for\s`)
	quotedText        = regexp.MustCompile(`(?s)'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*"|` + quoted + `|-- [^\n]*|/\*\s.*?\*/`)
	selectWord        = regexp.MustCompile(`\bselect\b`)
	dmlStart          = regexp.MustCompile(`^(?:insert|update|delete|replace) `)
	ddlStart          = regexp.MustCompile(`^(?:alter|create|drop|rename|truncate|repair|import) `)
	databaseDDL       = regexp.MustCompile(`^(?:drop|create or replace) (?:database|schema) `)
)

func parseStatement(text, database string) statement {
	s := statement{text: strings.ToLower(text), database: strings.ToLower(database)}
	start := firstWords(s.text, 5)
	if strings.HasPrefix(start, "set statement ") { // MariaDB's SET STATEMENT name = value FOR ...
		start = firstWords(s.text[len(statementSettings.FindString(s.text)):], 5)
	}
	switch {
	case harmlessStart.MatchString(start), rdsHeartbeat.MatchString(s.text):
	case dmlStart.MatchString(start):
		s.changesRows = true
	case ddlStart.MatchString(start):
		s.definesTables = true
		s.onlyCreates = strings.HasPrefix(start, "create table ") || strings.HasPrefix(start, "create temporary table ")
		s.dropsDatabase = databaseDDL.MatchString(start)
		// CREATE TABLE ... SELECT may call functions that write.
		s.changesRows = strings.HasPrefix(start, "create ") && strings.Contains(start, " table ") && selectWord.MatchString(quotedText.ReplaceAllString(s.text, " "))
	default:
		s.changesRows = true
		s.definesTables = true
	}
	return s
}

// firstWords returns up to n leading words, each followed by a space.
func firstWords(text string, n int) (words string) {
	for n > 0 {
		if skip := skipped.FindString(text); skip != "" {
			text = text[len(skip):]
			continue
		}
		next := word.FindString(text)
		if next == "" {
			break
		}
		words = words + next + " "
		text = text[len(next):]
		n--
	}
	return words
}

// mentions reports whether a statement may refer to a table.
func (s statement) mentions(name tableName) bool {
	database := strings.ToLower(name.database)
	table := strings.ToLower(name.table)
	if s.dropsDatabase {
		return s.hasWord(database)
	}
	return s.hasWord(table) && (s.database == database || s.hasWord(database))
}

// hasWord reports whether a name may occur in the statement. A name that needs escaping, or whose bytes depend
// on the client's character set, always may.
func (s statement) hasWord(name string) bool {
	if strings.ContainsFunc(name, func(r rune) bool { return r >= utf8.RuneSelf || r == '`' || r == '"' }) {
		return true
	}
	for from := 0; ; {
		i := strings.Index(s.text[from:], name)
		if i < 0 {
			return false
		}
		start := from + i
		end := from + i + len(name)
		before := strings.TrimRight(s.text[:start], "0123456789")
		afterVersion := slices.ContainsFunc([]string{"/*!", "/*m!"}, func(open string) bool { return strings.HasSuffix(before, open) })
		startsWord := start == 0 || afterVersion || !isWordByte(s.text[start-1])
		endsWord := end == len(s.text) || !isWordByte(s.text[end])
		if startsWord && endsWord {
			return true
		}
		from = start + 1
	}
}

func isWordByte(b byte) bool { return b == '_' || '0' <= b && b <= '9' || 'a' <= b && b <= 'z' }
