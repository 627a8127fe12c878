package slot_test

import (
	"testing"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/slot"
)

func TestMain(m *testing.M) { redistest.Run(m) }

func TestOf_MatchesClusterKeyslot(t *testing.T) {
	admin := redistest.Start(t, "--cluster-enabled", "yes").Admin()
	for _, key := range []string{"", "a", "foo", "123456789", "{user}:1", "{}x", "x{}y{z}", "{", "}", "a{b", "a}b{c}d", "{{x}}", "\xff\x00\x80", "nearside:c:user:42"} {
		if want, err := admin.ClusterKeySlot(t.Context(), key).Result(); err != nil || slot.Of(key) != int(want) {
			t.Errorf("%q: %d, want %d, %v", key, slot.Of(key), want, err)
		}
	}
}

func TestTag_IsInItsSlot(t *testing.T) {
	for n := range slot.Count {
		if got := slot.Of("key{" + slot.Tag(n) + "}"); got != n {
			t.Fatalf("the tag of slot %d is in slot %d", n, got)
		}
	}
}

func BenchmarkTag(b *testing.B) {
	for b.Loop() {
		slot.Tag(7)
	}
}
