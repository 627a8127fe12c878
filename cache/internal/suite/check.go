package suite

import (
	"context"
	"errors"
	"testing"

	"github.com/go-nearside/nearside/cache"
)

func MustDo(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// WriteThrough stores a value with Update, so that it lasts for the whole TTL in a cache with a loader.
func WriteThrough[K comparable, V any](t testing.TB, c *cache.Cache[K, V], key K, value V) {
	t.Helper()
	_, err := c.Update(t.Context(), key, func(context.Context) (V, error) { return value, nil })
	MustDo(t, err)
}

// Outcome returns a function that checks the results of Add or Replace.
func Outcome(t testing.TB, want bool) func(bool, error) {
	return func(applied bool, err error) {
		t.Helper()
		if applied != want || err != nil {
			t.Errorf("applied %v, %v; want %v", applied, err, want)
		}
	}
}

func MustRefuse(t testing.TB, err error) {
	t.Helper()
	if !errors.As(err, new(*cache.ConfigError)) {
		t.Errorf("got %v, want a ConfigError", err)
	}
}

func MustBe(t testing.TB, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("got %v, want %v", err, want)
	}
}

// IsUnconfirmed fails the test unless err wraps ErrUnconfirmed.
func IsUnconfirmed(t testing.TB, what string, err error) {
	t.Helper()
	if !errors.Is(err, cache.ErrUnconfirmed) {
		t.Fatalf("%s: %v; want ErrUnconfirmed", what, err)
	}
}

// Must returns a value, and panics if there is an error instead.
func Must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
