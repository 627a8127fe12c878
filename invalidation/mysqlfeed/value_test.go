package mysqlfeed_test

import (
	"database/sql"
	"fmt"
	"strings"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/mysqltest"
	"github.com/go-nearside/nearside/invalidation/mysqlfeed"
)

func TestValues_MatchTheDriver_Long(t *testing.T) {
	w := newWorld(t, "--default-time-zone=+02:00")
	columns := [][2]string{
		{"YEAR", "2026"}, {"BIT(1)", "1"}, {"POINT", "POINT(1, 2)"}, {"TINYINT UNSIGNED", "255"}, {"TINYINT", "-128"}, {"MEDIUMINT", "-1"}, {"MEDIUMINT UNSIGNED", "16777215"},
		{"INT UNSIGNED", "4000000000"}, {"INT(5) ZEROFILL", "42"}, {"BIGINT UNSIGNED", "18446744073709551615"}, {"BIGINT", "-9223372036854775808"}, {"INT", "NULL"},
		{"DECIMAL(30,4)", "-12345678901234567890.5"}, {"DECIMAL(5,2)", "0"}, {"DECIMAL(10)", "7"}, {"DECIMAL(8,2) ZEROFILL", "1.5"}, {"DOUBLE", "0.1"}, {"FLOAT", "1.5"},
		{"BIT(12)", "258"}, {"BIT(64)", "18446744073709551615"},
		{"BINARY(16)", "X'ff00aa00'"}, {"BINARY(255)", "''"}, {"VARBINARY(9)", "X'ff2000'"}, {"BLOB", "X'00ff'"},
		{"ENUM('a','grün') CHARSET latin1", "'grün'"}, {"ENUM('a','b')", "'b'"}, {"ENUM('a','ü') CHARSET utf16", "'ü'"}, {"SET('x','ü','z')", "'z,ü'"}, {"SET('x')", "''"},
		{"DATE", "'2026-12-28'"}, {"DATE", "'0000-00-00'"}, {"DATETIME", "'1000-01-01 00:00:00'"}, {"DATETIME(3)", "'2026-12-28 01:02:03'"}, {"DATETIME(6)", "'2026-00-00 01:02:03.000004'"},
		{"TIMESTAMP NULL", "'2026-12-28 01:02:03'"}, {"TIMESTAMP(2) NULL", "'2026-06-28 23:59:59.5'"}, {"TIMESTAMP(3) NULL", "0"},
		{"TIME", "'-838:59:59'"}, {"TIME(4)", "'-00:00:01.25'"}, {"TIME(2)", "0"},
		{"VARCHAR(9)", "''"}, {"VARCHAR(9)", "'ü🙂 '"}, {"CHAR(100)", "'a  '"}, {"TEXT CHARSET utf8mb3", "'ü'"}, {"VARCHAR(9) CHARSET latin1", "'müller €'"},
		{"CHAR(9) CHARSET cp1251", "'Ключ'"}, {"VARCHAR(9) CHARSET sjis", `'表\\~'`}, {"VARCHAR(9) CHARSET gbk", "'键'"}, {"CHAR(9) CHARSET utf16", "'ab'"}, {"TEXT CHARSET utf32", "'ü'"},
		{"JSON", `'"ü"'`}, {"INT AS (c3 + 1) VIRTUAL", "DEFAULT"}, {"INT AS (c3 + 2) STORED", "DEFAULT"},
	}
	if strings.HasPrefix(w.Value(t, "SELECT VERSION()"), "9.") {
		columns[2] = [2]string{"VECTOR(2)", "STRING_TO_VECTOR('[1,2]')"} // before the strings, whose collations it shifts
	}
	if mysqltest.MariaDB() {
		columns = append(columns, [][2]string{
			{"UUID", "'123e4567-e89b-12d3-a456-426655440000'"}, {"UUID", "'0192b0c1-7a00-7abc-8def-000000000000'"}, {"INET6", "'2001:db8::'"}, {"INET4", "'192.0.2.0'"},
			{"VARCHAR(9) COLLATE utf8mb4_uca1400_ai_ci", "'ü'"},
		}...)
	}
	var definitions, values []string
	for i, c := range columns {
		definitions, values = append(definitions, fmt.Sprintf("c%d %s", i, c[0])), append(values, c[1])
	}
	w.SQL(t, "CREATE TABLE kinds ("+strings.Join(definitions, ", ")+")")
	p := w.process(t)
	for _, parameters := range []string{"", "?charset=latin1&time_zone=%27-05:30%27"} {
		dsn, seen := w.DSN("root")+parameters, make(chan []sql.NullString, 2)
		p.start(t, mysqlfeed.Config{DSN: dsn}, func(f *mysqlfeed.Feed) {
			mysqlfeed.Tags(f, "kinds", p.client, func(r mysqlfeed.Row) ([]string, error) {
				row := make([]sql.NullString, len(columns))
				for i := range row {
					row[i].String, row[i].Valid = r.Lookup(fmt.Sprint("c", i))
				}
				seen <- row
				return nil, nil
			})
		})
		w.SQL(t, "SET sql_mode = ''; INSERT INTO kinds VALUES ("+strings.Join(values, ", ")+")")
		want := make([]sql.NullString, len(columns))
		for i := range want {
			must(t, mysqltest.Open(t, dsn).QueryRow(fmt.Sprintf("SELECT c%d FROM kinds", i)).Scan(&want[i]))
		}
		w.SQL(t, "DELETE FROM kinds")
		if p.sync(t); len(seen) != 2 {
			t.Fatalf("the rule saw %d rows, want 2", len(seen))
		}
		for range 2 {
			for i, got := range <-seen {
				if got != want[i] {
					t.Errorf("%s%s: got %#v, want %#v", columns[i][0], parameters, got, want[i])
				}
			}
		}
		p.stop()
	}
}

// go-mysql can decode MariaDB's tables without an error, but takes the character sets or lengths of other columns. The
// hidden column of MySQL's index must not count as unknown.
func TestUnknownTypes_InvalidateTheTable_Long(t *testing.T) {
	changes := map[string]string{"multi-valued index": "ALTER TABLE products ADD doc JSON, ADD INDEX ((CAST(doc AS UNSIGNED ARRAY)))"}
	if mysqltest.MariaDB() {
		changes = map[string]string{
			"compressed varchar": "ALTER TABLE products ADD note VARCHAR(100) COMPRESSED CHARSET latin1 FIRST",
			"compressed text":    "ALTER TABLE products ADD note TEXT COMPRESSED CHARSET latin1 FIRST",
			"old timestamp":      "SET GLOBAL mysql56_temporal_format = OFF; ALTER TABLE products ADD at TIMESTAMP(3) NULL FIRST",
		}
	}
	for name, change := range changes {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.SQL(t, change)
			p := w.withFeed(t)
			p.apply(t, step{"UPDATE products SET name = 'café';" + strings.Repeat("UPDATE products SET name = RAND();", 50), mysqltest.MariaDB()})
			if found := p.findings(t); mysqltest.MariaDB() && strings.Count(found, "cannot be decoded") != 1 {
				t.Errorf("Check = %s, want one finding", found)
			}
		})
	}
}
