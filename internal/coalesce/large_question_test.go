package coalesce

import (
	"slices"
	"strconv"
	"testing"
)

// The round trip next to a large value can time out before the one that contains it.
func TestLarge_OpenQuestionDoesNotHideOtherKeys(t *testing.T) {
	var l large
	small, huge := l.ask([]string{"small"}), l.ask([]string{"small", "huge"})
	if small == nil || huge == nil {
		t.Fatalf("ask returned %v and %v, want two questions", small, huge)
	}
	if l.ask([]string{"huge"}) != nil {
		t.Error("a key was asked about twice")
	}
	l.answered(small)
	if open := l.about([]string{"huge"}); !slices.Equal(open, []*question{huge}) || !l.some.Load() {
		t.Errorf("reads of the large key wait for %v, want its own question", open)
	}
	for n := range 2 * maxQuestions {
		l.ask([]string{strconv.Itoa(n)})
	}
	if len(l.asking) != maxQuestions {
		t.Errorf("%d questions are open, want %d", len(l.asking), maxQuestions)
	}
}
