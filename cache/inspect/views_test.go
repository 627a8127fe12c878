package inspect

import "testing"

func TestPage_AmbiguousKeysAreQuoted(t *testing.T) {
	for key, want := range map[string]string{
		"a b": "a b", "é%": "é%", " ": `" "`, "a ": `"a "`, "a  b": `"a  b"`,
		"a\n": `"a\n"`, "\xff": `"\xff"`, "a\u200b": `"a\u200b"`,
	} {
		if got := shownKey(key); got != want {
			t.Errorf("shownKey(%q) = %s, want %s", key, got, want)
		}
	}
}
