package main

// transportMutants are bugs in the transport and in the delivery of invalidations.
var transportMutants = []mutant{
	{
		name:  "no heartbeat",
		edits: []edit{{"internal/subscribe/loop.go", "case silent < l.config.Silence:", "case silent < l.config.Silence || missing == 0:"}},
		test:  "TestBus_HalfOpenConnectionIsReplaced$",
	},
	{
		name:  "nothing is replayed after a failover",
		edits: []edit{{"cache/internal/pending/replay.go", "if len(records) > 0 && q.addReplayed(records) {", "if false {"}},
		test:  "TestReplay_FailoverThatLosesADelete/Invalidate$",
	},
	{
		name:  "slot map is reloaded only after a call that was sent",
		edits: []edit{{"internal/transport/slots.go", "r.slots != nil && SuggestsFailover(err)", "r.slots != nil && Unknown(err)"}},
		test:  "TestCluster_SlotMapIsReloadedWhileBreakerIsOpen$", in: "./internal/transport",
	},
	{
		name:  "a backlog waits although the node has stopped",
		edits: []edit{{"internal/transport/worker.go", "		if result == nil {\n", "		if true {\n"}},
		test:  "TestBacklog_", in: "./internal/transport",
	},
	{
		name:  "a backlog ignores the delay of the scheduler",
		edits: []edit{{"internal/transport/backlog.go", "return q.budget + 2*q.backlog.lag", "return q.budget"}},
		test:  "TestBacklog_AllowsForABusyProcess$", in: "./internal/transport",
	},
	{
		name:  "pending deletes wait for their next interval after an outage",
		edits: []edit{{"cache/internal/pending/retry.go", "ticker.Reset(delay)", "_ = delay"}},
		test:  "TestRetry_ResumesWhenBreakerCloses$", in: "./cache/internal/pending",
	},
	{
		name:  "merge: decisions are merged behind a sharding proxy",
		edits: []edit{{"internal/transport/merge.go", "	if safe {", "	if safe || known {"}},
		test:  "TestMergedDecisions_ShareScripts$", in: "./ratelimit",
	},
	{
		name:  "merge: one denied key fails the other decisions",
		edits: []edit{{"internal/transport/merge.go", " || Classify(err) == Denied", ""}},
		test:  "TestMergedDecisions_OneKeyFails", in: "./ratelimit",
	},
	{
		name:  "merge: one denied key fails the other reads of an MGET",
		edits: []edit{{"internal/transport/trip.go", "q.mgetDenied.Store(true)\n\t\treturn true", "q.mgetDenied.Store(true)\n\t\treturn false"}},
		test:  "TestTransport_DeniedKeyDoesNotFailMergedCalls/Get$",
	},
	{
		name:  "a partly answered direct read is not repeated",
		edits: []edit{{"internal/transport/trip.go", "late && timeout < q.budget", "isTimeout(err) && timeout < q.budget"}},
		test:  "TestDirect_PartlyAnsweredReadGetsItsBudget$", in: "./internal/transport",
	},
	{
		name:  "group commit combines the keys of different cluster nodes",
		edits: []edit{{"cache/internal/pending/submit.go", " && (q.OneNode || !q.rt.Redis.Topology().Clustered)", ""}},
		test:  "TestTransport_PausedNodeDoesNotDelayOtherInvalidations$",
	},
	{
		name:  "a slow credentials provider is canceled",
		edits: []edit{{"internal/transport/pool_open.go", "openTimeout = 30 * time.Second", "openTimeout = time.Second"}},
		test:  "TestTransport_ConnectsWithSlowCredentialsProvider$",
	},
	{
		name: "held connections never return to the go-redis pool",
		edits: []edit{
			{"internal/transport/pool.go", "if !p.distant.Load() || p.opening > 0 {", "if true {"},
			{"internal/transport/pool.go", "maxHold = 5 * time.Second", "maxHold = time.Hour"},
		},
		test: "TestTransport_HeldConnectionsFollowPoolSettings$",
	},
	{
		name:  "a call receives the timeout of an earlier handshake",
		edits: []edit{{"internal/transport/pool_open.go", "|| !isTimeout(err) ||", "|| true ||"}},
		test:  "TestConnection_HungHandshakeDoesNotFailLaterCall$", in: "./internal/transport",
	},
	{
		name:  "a call keeps waiting for a hung handshake",
		edits: []edit{{"internal/transport/pool.go", "func() { p.openFor(w) }", "func() {}"}},
		test:  "TestConnection_HungHandshakeDoesNotFailLaterCall$", in: "./internal/transport",
	},
	{
		name:  "a distant server counts as near while the go-redis pool is low",
		edits: []edit{{"internal/transport/pool.go", "distantTrips*p.rtt >= p.budget)", "distantTrips*p.rtt >= p.budget && p.room() >= 0)"}},
		test:  "TestCrowdedPool_CallsTakeOneRoundTrip$", in: "./internal/transport",
	},
	{
		name:  "a call to a distant server connects within its budget while the go-redis pool is low",
		edits: []edit{{"internal/transport/pool.go", " && p.canDelegate(len(cmds) > 1)", ""}},
		test:  "TestCrowdedPool_GrowsWithConcurrentCalls$", in: "./internal/transport",
	},
	{
		name:  "deadlines are set on a connection that does not support them",
		edits: []edit{{"internal/transport/topology.go", "if t.NoDeadlines {", "if false {"}},
		test:  "TestTransport_WorksWithoutDeadlines/standalone$",
	},
	{
		name:  "an unconfirmed delete is forgotten",
		edits: []edit{{"cache/internal/engine/read.go", "= sequence != 0, cutoff", "= sequence < 0, cutoff"}},
	},
	{
		name:  "a Set is replayed as an unconditional delete",
		edits: []edit{{"cache/internal/pending/replay.go", "r.cutoff.Server = w.cutoff", "r.cutoff = store.Unlimited"}},
	},
}
