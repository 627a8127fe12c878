package redistest

import (
	"fmt"
	"testing"
	"time"
)

// Eventually polls cond until it is true, and fails the test if that takes more than 15 seconds.
func Eventually(t testing.TB, desc string, cond func() bool) {
	t.Helper()
	if !Within(15*time.Second, cond) {
		t.Fatalf("timed out waiting for: %s", desc)
	}
}

// Within polls cond and reports whether it became true before the timeout.
func Within(timeout time.Duration, cond func() bool) bool {
	for deadline := time.Now().Add(timeout); !cond(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			return false
		}
	}
	return true
}

// await polls check until it succeeds. On timeout, it returns the last error.
func await(desc string, check func() error) (err error) {
	if !Within(patience, func() bool { err = check(); return err == nil }) {
		return fmt.Errorf("not seen within %v: %s: %w", patience, desc, err)
	}
	return nil
}
