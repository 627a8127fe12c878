package cachetest_test

import "testing"

// exampleT stands in for the *testing.T that examples lack.
type exampleT struct {
	testing.TB
	cleanups []func()
}

func exampleTest() (t *exampleT, done func()) {
	t = new(exampleT)
	return t, func() {
		for i := range t.cleanups {
			t.cleanups[len(t.cleanups)-1-i]()
		}
	}
}

func (t *exampleT) Helper()               {}
func (t *exampleT) Cleanup(f func())      { t.cleanups = append(t.cleanups, f) }
func (t *exampleT) Fatal(args ...any)     { panic(args) }
func (t *exampleT) Error(args ...any)     { panic(args) }
func (t *exampleT) Fatalf(string, ...any) { panic("the example's test failed") }
