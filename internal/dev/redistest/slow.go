package redistest

import "testing"

// Slow marks a test that takes a second or more, so that go test -short and make test skip it.
func Slow(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("it takes a second or more")
	}
}
