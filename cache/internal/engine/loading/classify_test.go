package loading_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
	"github.com/go-nearside/nearside/internal/guard"
)

func kindOf(err error) string {
	switch {
	case base.IsAbsent(err):
		return "absent"
	case base.IsPossiblyAbsent(err):
		return "possibly absent"
	}
	return "failed"
}

func TestLoad_ClassifiesErrors(t *testing.T) {
	errGone := errors.New("gone")
	wrapped := func(err error) error { return fmt.Errorf("row: %w", err) }
	for name, test := range map[string]struct {
		err       error
		forwarded bool // a read of the loader has returned ErrNotFound
		want      string
		warning   string
	}{
		"a failure":               {err: ErrInjected, forwarded: true, want: "failed"},
		"a wrapped ErrNotFound":   {err: wrapped(base.ErrNotFound), want: "absent"},
		"that of another cache":   {err: wrapped(base.ErrNotFound), forwarded: true, want: "possibly absent"},
		"a wrapped doubt":         {err: wrapped(base.PossiblyAbsent(ErrInjected)), want: "possibly absent"},
		"Hooks.NotFound":          {err: errGone, want: "absent"},
		"a panic with that error": {err: fmt.Errorf("%w: %w", &guard.PanicError{Value: "x"}, errGone), want: "failed"},
		"sql.ErrNoRows":           {err: sql.ErrNoRows, want: "possibly absent", warning: "sql.ErrNoRows"},
	} {
		Case(t, name, func(t *testing.T, w *World) {
			c := w.Cache(func(s *Setup) { s.Values.NotFound = func(err error) bool { return errors.Is(err, errGone) } })
			perKey := Func(func(context.Context, string) (string, error) { return "", test.err })
			for _, loader := range []loading.Loader{perKey, failing(test.err)} {
				out := load(t, t.Context(), c, Batch(func(ctx context.Context, keys []base.Key) loading.Loaded {
					loading.SetNestedNotFound(ctx, test.forwarded)
					return loader.Load(ctx, keys)
				}), "k")
				Equal(t, "the error", kindOf(out.At(0).Err), test.want)
				if test.warning != "" {
					Equal(t, "warnings", c.Process.Logs.Count(test.warning), 1)
				}
			}
			forwardedAsAWhole := test.forwarded && test.want != "failed"
			Equal(t, "a warning about the batch", c.Process.Logs.Count("does not identify a key") == 1, forwardedAsAWhole)
		})
	}
}

func TestLoad_KeyOmittedByTheLoaderIsAbsentDespiteANestedMiss(t *testing.T) {
	Run(t, func(t *testing.T, w *World) {
		out := load(t, t.Context(), w.Cache(), Func(func(ctx context.Context, _ string) (string, error) {
			loading.SetNestedNotFound(ctx, true)
			return "", base.ErrNotFound
		}), "k")
		Equal(t, "the error", kindOf(out.At(0).Err), "absent")
	})
}

func TestLoad_SplitsABatchThatIsNotFoundAsAWhole(t *testing.T) {
	for name, test := range map[string]struct {
		err   error
		split bool
	}{"ErrNotFound": {base.ErrNotFound, true}, "sql.ErrNoRows": {sql.ErrNoRows, true}, "a failure": {ErrInjected, false}} {
		Case(t, name, func(t *testing.T, w *World) {
			c := w.Cache()
			w.Write("a", "v")
			loader := Batch(func(ctx context.Context, keys []base.Key) loading.Loaded {
				if len(keys) > 1 {
					return loading.Loaded{Err: test.err}
				}
				return c.Loader.Load(ctx, keys)
			})
			for range 2 {
				out := load(t, t.Context(), c, loader, "a", "b")
				Equal(t, "the first row was found", out.At(0).Row != nil, test.split)
				Equal(t, "one warning", c.Process.Logs.Count("does not identify a key") == 1, test.split)
			}
		})
	}
}
