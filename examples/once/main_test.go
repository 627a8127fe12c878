package main

import (
	"bytes"
	"os"
	"strings"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestMain(m *testing.M) {
	if os.Getenv(aheadVariable) != "" {
		main()
		return
	}
	redistest.Run(m)
}

// On a busy machine, a round may start so late that it counts as the next one.
func TestJob_RunsOncePerRound(t *testing.T) {
	t.Setenv("REDIS_URL", "redis://"+redistest.Shared(t).Addr())
	var out bytes.Buffer
	err := run(t.Context(), &out)
	if n := strings.Count(out.String(), "writes the invoices"); err != nil || n < rounds-1 || n > rounds {
		t.Fatalf("%v\nafter:\n%s", err, &out)
	}
	t.Logf("\n%s", &out)
}
