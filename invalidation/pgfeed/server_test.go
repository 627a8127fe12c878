package pgfeed

import "testing"

func TestServerRun_ContinuesCheckpointsOfEveryRelease(t *testing.T) {
	clean, crashed := serverRun{start: "100.5", reset: "90.1"}, serverRun{start: "100.5", reset: "200.2"}
	for _, tc := range []struct {
		run  serverRun
		mark string
		want bool
	}{
		{clean, clean.position(7), true},
		{crashed, crashed.position(7), true},
		{crashed, clean.position(7), false},
		{clean, clean.position(9), false},
		{clean, "100.5 7", true},
		{clean, "99.5 7", false},
		{crashed, "100.5 7", false},
	} {
		if got := tc.run.continues(tc.mark, 8); got != tc.want {
			t.Errorf("%v continues %q: %v", tc.run, tc.mark, got)
		}
	}
}
