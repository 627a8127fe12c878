package store

import (
	"encoding/json"
	"os"
	"testing"
	"time"
)

// Releases up to v0.4.0 do not mark the values of Set, so any of theirs may be an only copy.
func TestOnlyLoaded_SparesTheValuesOfEveryRelease(t *testing.T) {
	for release, spared := range map[string]bool{"778e61a": true, "9a65b65": true, "c8a2be9": true, "da6c672": true, "47e802f": false} {
		text, err := os.ReadFile("../../../internal/dev/releases/testdata/" + release + ".json")
		var golden map[string][]byte
		if err == nil {
			err = json.Unmarshal(text, &golden)
		}
		if err != nil {
			t.Fatal(err)
		}
		s := newTestStore(t, nil)
		for key, want := range map[string]bool{"golden:c:text:k": spared, "golden:c:text:missing": false} {
			f, err := parseFrame(string(golden[key]))
			if err != nil {
				t.Fatal(err)
			}
			admin, physical := s.server.Admin(), s.Prefix+release
			admin.Set(t.Context(), physical, golden[key], time.Minute)
			if _, err := s.Delete(t.Context(), s.redis.Write.Do, []string{physical}, []Cutoff{onlyLoadedCutoff}); err != nil {
				t.Fatal(err)
			}
			if left := admin.Exists(t.Context(), physical).Val() == 1; left != want || onlyLoadedCutoff.spares(&f) != want {
				t.Errorf("%s %s: spared by the script: %v, and in Go: %v; want %v", release, key, left, onlyLoadedCutoff.spares(&f), want)
			}
		}
	}
}

func TestClaimRepair_HasOneWinner(t *testing.T) {
	s := newTestStore(t, nil)
	for _, want := range []bool{true, false} {
		equal(t, "it wins", s.ClaimRepair(t.Context(), s.redis.Write.Do, time.Minute), want)
	}
}
