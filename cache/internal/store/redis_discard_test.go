package store

import (
	"encoding/json"
	"os"
	"testing"
)

// Releases up to v0.4.0 have not marked the values of Set, so any of theirs may be an only copy.
func TestDiscard_SparesTheStoredValuesThatCannotBeLoaded(t *testing.T) {
	for _, test := range []struct {
		release, key  string
		mayBeOnlyCopy bool
	}{
		{"778e61a", "text:k", true}, {"9a65b65", "text:k", true}, {"c8a2be9", "text:k", true}, {"da6c672", "text:k", true},
		{"da6c672", "text:missing", false}, {"47e802f", "text:k", false}, {"47e802f", "compact:k", true},
		{"335eb5c6", "stub:set", true}, {"335eb5c6", "stub:added", true}, {"335eb5c6", "stub:fetched", false},
	} {
		text, err := os.ReadFile("../../../internal/dev/releases/testdata/" + test.release + ".json")
		equal(t, "the error", err, nil)
		var golden map[string][]byte
		equal(t, "the error", json.Unmarshal(text, &golden), nil)
		f, err := parseFrame(string(golden["golden:c:"+test.key]))
		equal(t, "the error", err, nil)

		for _, onlyCopies := range []bool{true, false} {
			s := newTestStore(t, func(c *Settings) { c.OnlyCopies = onlyCopies })
			s.discards.raise(f.LoadedAt + 1)
			spared := s.discards.apply(&f, isEntry) == isEntry
			equal(t, test.release+" "+test.key+" is spared", spared, onlyCopies && test.mayBeOnlyCopy)
		}
	}
}

func TestDiscard_CoversLoadedValuesInEachFormat(t *testing.T) {
	inEachFormat(t, func(t *testing.T, in format) {
		s := newTestStore(t, func(c *Settings) { c.OnlyCopies = true }).write(in)
		for mode, want := range map[LeaseMode]verdict{LeaseToRead: isDiscarded, LeaseToWrite: isEntry} {
			s.lose("k")
			equal(t, "the error", s.fill("value", s.ask(mode, "k")), nil)
			f := s.stored("k")
			s.now()
			s.discards.raise(f.LoadedAt + 1)
			equal(t, "the verdict", s.discards.apply(&f, isEntry), want)
		}
	})
}
