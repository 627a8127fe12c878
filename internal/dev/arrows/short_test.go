package arrows

import (
	"os"
	"strings"
	"testing"
)

// Every test on Sentinel takes over a second. If all were marked as slow, make test would pass without starting it.
func TestShortTests_IncludeSentinelAndACluster(t *testing.T) {
	const file = "cache/internal/suite/topology/operations_test.go"
	source, err := os.ReadFile(root + "/" + file)
	if err != nil {
		t.Fatal(err)
	}
	for _, call := range []string{"redistest.StartSentinel(t)", "cluster(t)"} {
		if !strings.Contains(string(source), call) {
			t.Errorf("%s no longer calls %s", file, call)
		}
	}
	for _, marker := range []string{"redistest.Slow(", "testing.Short(", "_Long("} {
		if strings.Contains(string(source), marker) {
			t.Errorf("%s contains %q, but make test must run all of its tests", file, marker)
		}
	}
}
