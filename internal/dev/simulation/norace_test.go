//go:build !race

package simulation

import "testing"

// The simulation is seven times as fast without the race detector, so the rest of the 500 fixed seeds run that way.
func TestSimulation_FurtherSeeds(t *testing.T) {
	if testing.Short() {
		t.Skip("takes half a minute")
	}
	simulate(t, defaultSeeds+1, 500-defaultSeeds, 0)
}

func TestAudit_RaisesNoFalseAlarmInAMillionReads_Long(t *testing.T) {
	if testing.Short() {
		t.Skip("takes half a minute")
	}
	auditWithoutAlarms(t, 1_000_000)
}
