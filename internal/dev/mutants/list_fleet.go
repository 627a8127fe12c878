package main

// fleetMutants are bugs in merged messages, and in the handling of idle caches.
var fleetMutants = []mutant{
	{
		name:  "fleet: a publisher does not flush",
		edits: []edit{{"invalidation/inside.go", "i.bus.held.add(number, via)", ""}},
	},
	{
		name:  "fleet: merged messages are ignored",
		edits: []edit{{"invalidation/receive.go", "\t\t\tb.apply(&m, now)\n\t\t}\n\t\tbody", "\t\t\t_ = m\n\t\t}\n\t\tbody"}},
	},
	{
		name:  "fleet: a heartbeat does not flush",
		edits: []edit{{"invalidation/beat.lua", "  if flushes then", "  if false then"}},
		test:  "TestMerge_HeartbeatFlushesForADeadPublisher", in: "./invalidation",
	},
	{
		name:  "fleet: a mark does not flush",
		edits: []edit{{"cache/internal/rollback/repairer.go", "r.Redis.OverdueRoute,", "nil,"}},
		test:  "TestMerge_SurvivesTheDeathOfThePublisher/cluster",
	},
	{
		name:  "fleet: a direct message overtakes the buffer",
		edits: []edit{{"internal/merge/merge.lua", "  if window == 0 then\n    flush(channel, buffer, 0, t)\n", "  if window == 0 then\n"}},
		test:  "TestPublish_WithoutAWindowFollowsTheBuffer", in: "./internal/merge",
	},
	{
		name:  "fleet: a cache that is not polled keeps its local entries",
		edits: []edit{{"cache/internal/validity/epochs.go", "e.watched.Store(false)\n\te.setUnverifiedLocked()", "e.watched.Store(false)"}},
		test:  "TestTenants_IdleCacheNoticesAnUnpublishedInvalidateAll",
	},
}
