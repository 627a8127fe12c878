package option

import (
	"strings"
	"testing"
)

func TestQuote_ShortensLongText(t *testing.T) {
	long := strings.Repeat("x", MaxShown)
	for text, want := range map[string]string{"a\n": `"a\n"`, long: `"` + long + `"`, long + "y": `"` + long + `..."`} {
		if got := Quote([]byte(text)); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
