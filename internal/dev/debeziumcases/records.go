package debeziumcases

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Record is a Kafka record whose key and value are empty or one line of JSON.
type Record struct {
	Topic      string
	Key, Value []byte
}

// A file of records has a line for each, with tabs between its topic, key and value. A line with stepMark and the SQL
// of a step precedes the records of that step.
const stepMark = "-- "

func (c *Case) file(dir string) string {
	return filepath.Join(dir, strings.ReplaceAll(c.Name, " ", "_")+".tsv")
}

func (s *Step) heading() string {
	return strings.TrimSpace(stepMark + strings.Join(strings.Fields(s.SQL), " "))
}

// WriteRecords stores the records of each step in a directory.
func (c *Case) WriteRecords(t testing.TB, dir string, steps [][]Record) {
	t.Helper()
	var text bytes.Buffer
	for i, records := range steps {
		text.WriteString(c.Steps[i].heading() + "\n")
		for _, r := range records {
			text.Write(bytes.Join([][]byte{[]byte(r.Topic), r.Key, r.Value}, []byte("\t")))
			text.WriteByte('\n')
		}
	}
	must(t, os.WriteFile(c.file(dir), text.Bytes(), 0o644))
}

// ReadRecords returns the records of each step. It fails if they were recorded for other steps.
func (c *Case) ReadRecords(t testing.TB, dir string) (steps [][]Record) {
	t.Helper()
	const outdated = "%s is outdated: run the tests of internal/dev/debezium with -record"
	text, err := os.ReadFile(c.file(dir))
	must(t, err)
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSuffix(line, "\n")
		fields := strings.Split(line, "\t")
		switch n := len(steps); {
		case len(fields) == 3 && n > 0:
			steps[n-1] = append(steps[n-1], Record{fields[0], []byte(fields[1]), []byte(fields[2])})
		case n < len(c.Steps) && line == c.Steps[n].heading():
			steps = append(steps, nil)
		default:
			t.Fatalf(outdated, c.file(dir))
		}
	}
	if len(steps) != len(c.Steps) {
		t.Fatalf(outdated, c.file(dir))
	}
	return steps
}
