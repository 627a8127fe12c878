package store

import (
	"testing"

	"github.com/go-nearside/nearside/internal/servertime"
)

func TestMissPredictor_DependsOnTheRoundTripTime(t *testing.T) {
	for _, c := range []struct {
		missPercent int
		tripMicros  int64
		want        bool
	}{{90, 100, true}, {50, 100, false}, {50, 2000, true}, {10, 2000, false}} {
		var m missPredictor
		for n := range 1000 {
			l := Lookup{State: StateFound, ServerTime: servertime.Reading{Known: true, Latest: c.tripMicros}}
			if (n+1)*c.missPercent/100 > n*c.missPercent/100 {
				l = Lookup{State: StateMiss}
			}
			m.observe(&l)
		}
		if m.likely() != c.want {
			t.Errorf("%d%% misses at %d µs: likely() = %v", c.missPercent, c.tripMicros, m.likely())
		}
	}
}
