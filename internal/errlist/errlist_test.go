package errlist

import (
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
)

func TestJoin_ShortListIsLikeErrorsJoin(t *testing.T) {
	if err := Join(nil, nil); err != nil {
		t.Errorf("without errors: %v", err)
	}
	got, want := Join(Join(io.EOF, nil), io.ErrShortWrite), errors.Join(io.EOF, io.ErrShortWrite)
	if got.Error() != want.Error() {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestJoin_LongListShowsItsStartAndMatchesAllErrors(t *testing.T) {
	errs := append(slices.Repeat([]error{io.EOF}, 99_999), io.ErrShortWrite)
	var repeated error
	for _, err := range errs {
		repeated = Join(repeated, err)
	}
	for name, err := range map[string]error{"one call": Join(errs...), "repeated calls": repeated} {
		if want := strings.Repeat("EOF\n", 20) + "and 99980 more"; err.Error() != want {
			t.Errorf("%s: got %.200q", name, err)
		}
		if !errors.Is(err, io.ErrShortWrite) {
			t.Errorf("%s: the last error does not match", name)
		}
	}
}

func TestNames_ShortensNamesAndTheList(t *testing.T) {
	if got, want := Names([]string{"id", "a\n"}), `["id" "a\n"]`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	got := Names(slices.Repeat([]string{strings.Repeat("x", 1000)}, 1000))
	if len(got) > 11_000 || !strings.HasSuffix(got, "] and 900 more") {
		t.Errorf("%d bytes, which end with %s", len(got), got[len(got)-30:])
	}
}
