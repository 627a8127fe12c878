//go:build !race

package simulation

import "testing"

// The simulation is seven times as fast without the race detector, so the long tier runs more seeds that way.
func TestSimulation_FurtherSeeds(t *testing.T) {
	if testing.Short() {
		t.Skip("takes half a minute")
	}
	simulate(t, defaultSeeds+1, 450, 0)
}

func TestAudit_RaisesNoFalseAlarmInAMillionReads(t *testing.T) {
	if testing.Short() {
		t.Skip("takes half a minute")
	}
	auditWithoutAlarms(t, 1_000_000)
}
