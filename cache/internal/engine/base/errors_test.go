package base

import (
	"fmt"
	"testing"

	"github.com/go-nearside/nearside/internal/guard"
)

func TestErrors_TellAbsenceFromFailure(t *testing.T) {
	type result struct {
		absent, describesRow bool
		errorType            string
	}
	for name, c := range map[string]struct {
		err  error
		want result
	}{
		"nil":                      {nil, result{describesRow: true}},
		"not found":                {ErrNotFound, result{absent: true, describesRow: true}},
		"wrapped not found":        {fmt.Errorf("row: %w", ErrNotFound), result{absent: true}},
		"possibly absent":          {PossiblyAbsent(ErrNotFound), result{describesRow: true}},
		"a panic with ErrNotFound": {fmt.Errorf("%w: %w", &guard.PanicError{Value: "x"}, ErrNotFound), result{errorType: "panic"}},
		"codec":                    {fmt.Errorf("%w: decode", ErrCodec), result{errorType: "codec"}},
	} {
		if got := (result{IsAbsent(c.err), DescribesRow(c.err), ErrorType(c.err)}); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}
