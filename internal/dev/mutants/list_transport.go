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
		edits: []edit{{"cache/internal/pending/replay.go", "if len(records) == 0 {", "if true {"}},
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
		edits: []edit{{"cache/internal/pending/retry.go", "ticker.Reset(delay)\n\t\t\tcontinue", "continue"}},
		test:  "TestRetry_ResumesWhenBreakerCloses$", in: "./cache/internal/pending",
	},
	{
		name:  "merge: decisions are merged behind a sharding proxy",
		edits: []edit{{"internal/transport/merge.go", "	if safe {", "	if safe || known {"}},
		test:  "TestMergedDecisions_ShareScripts$", in: "./ratelimit",
	},
	{
		name:  "merge: one denied key fails the other decisions",
		edits: []edit{{"internal/transport/merge.go", " || Classify(m.Err()) == Denied", ""}},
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
		edits: []edit{{"cache/internal/pending/submit.go", "return q.OneNode || !q.rt.Redis.Clustered()", "return true"}},
		test:  "TestTransport_PausedNodeDoesNotDelayOtherInvalidations$",
	},
	{
		name:  "a slow credentials provider is canceled",
		edits: []edit{{"internal/transport/pool_warm.go", "warmUpTimeout = 30 * time.Second", "warmUpTimeout = time.Second"}},
		test:  "TestTransport_ConnectsWithSlowCredentialsProvider$",
	},
	{
		name: "held connections never return to the go-redis pool",
		edits: []edit{
			{"internal/transport/pool_tls.go", "if p.distant() && p.spareConns() > 0 {", "if false {"},
			{"internal/transport/pool_tls.go", "maxHold = 5 * time.Second", "maxHold = time.Hour"},
		},
		test: "TestTransport_HeldConnectionsFollowPoolSettings$",
	},
	{
		name:  "pool: a timeout starts no warm-up",
		edits: []edit{{"internal/transport/pool.go", "p.timeouts.Add(1)\n\t\tp.warm()", "p.timeouts.Add(1)"}},
		test:  "TestSharedPool_GrowsWithConcurrentCalls$", in: "./internal/transport",
	},
	{
		name:  "pool: a call to a distant server does not wait for a held connection",
		edits: []edit{{"internal/transport/pool_tls.go", "c = p.awaitHeld(ctx)", "c = p.takeHeld()"}},
		test:  "TestDistantServer_PrescribedSettingsServeEveryCall$", in: "./internal/transport",
	},
	{
		name:  "pool: READONLY does not renew the connections",
		edits: []edit{{"internal/transport/pool.go", "\t\tp.renewAtLimitedRate()\n", ""}},
		test:  "TestFailover_ProcessThatOnlyReadsLeavesTheDemotedPrimary$", in: "./internal/dev/links",
	},
	{
		name:  "pool: a merged script hides READONLY",
		edits: []edit{{"ratelimit/lua/batch.lua", "find(message, '^READONLY')", "false"}},
		test:  "TestFailover_MergedScriptLeavesTheDemotedPrimary$", in: "./internal/dev/links",
	},
	{
		name:  "pool: a renewal reports failures to the application's Limiter",
		edits: []edit{{"internal/transport/pool_conn.go", "options.Limiter = nil", ""}},
		test:  "TestReconnect_LeavesAReplacedServer$", in: "./internal/dev/links",
	},
	{
		name:  "pool: the connections that a renewal misses are trusted",
		edits: []edit{{"internal/transport/pool_renew.go", "\t\tp.suspectOpenConns()\n", ""}},
		test:  "TestFailover_ConnectionsThatTheRenewalMissesAreAvoided$", in: "./internal/dev/links",
	},
	{
		name:  "pool: every reconnect renews the connections",
		edits: []edit{{"invalidation/beat.go", " && reply.receivers == 0:", ":"}},
		test:  "TestReconnect_KeepsTheConnectionsToAnUnchangedServer$", in: "./internal/dev/links",
	},
	{
		name:  "deadlines are set on a connection that does not support them",
		edits: []edit{{"internal/transport/topology.go", "if t.NoDeadlines {", "if false {"}},
		test:  "TestTransport_WorksWithoutDeadlines/standalone$",
	},
	{
		name:  "an unconfirmed delete is forgotten",
		edits: []edit{{"cache/internal/engine/tiers/item.go", "DeletePending = sequence != 0", "DeletePending = sequence < 0"}},
	},
	{
		name:  "a Set is replayed as an unconditional delete",
		edits: []edit{{"cache/internal/pending/replay.go", "records[removed.key] = r\n", "r.cutoff = store.Unlimited\n\t\trecords[removed.key] = r\n"}},
	},
}
