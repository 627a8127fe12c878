package main

import (
	"bytes"
	"regexp"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestMain(m *testing.M) { redistest.Run(m) }

func TestExample_ReportsMissedChangesPerTransport(t *testing.T) {
	var out bytes.Buffer
	if err := run(t.Context(), &out); err != nil {
		t.Fatalf("%v\nafter:\n%s", err, &out)
	}
	t.Logf("\n%s", &out)
	for _, line := range []string{ // a change may be delivered twice
		`messages +0 +100`, `a stream +1\d\d +0`, `PostgreSQL WAL +1\d\d +0`} {
		if !regexp.MustCompile(line).Match(out.Bytes()) {
			t.Errorf("no line like %s", line)
		}
	}
}
