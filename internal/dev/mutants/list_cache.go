package main

// cacheMutants are bugs in package cache that a specific test must find.
var cacheMutants = []mutant{
	{
		name:  "a shared flight is reused",
		edits: []edit{{"cache/internal/engine/op.go", "op.own.done == nil && !op.own.shared &&", "(op.own.done == nil || op.own.shared) &&"}},
		test:  "TestGet_SharedFlightIsNotReused$",
	},
	{
		name:  "a handoff is kept in the local tier",
		edits: []edit{{"cache/internal/engine/lookup.go", "; f.HandedOff {", "; false {"}},
		test:  "TestHotKey_WaitersGetTheResultOfARevokedLease$",
	},
	{
		name:  "a handoff is shared with a caller that arrived much later",
		edits: []edit{{"cache/internal/engine/sharing.go", "case a.handedOff:", "case false:"}},
		test:  "TestHotKey_HandoffIsNotSharedWithLaterCallers$",
	},
	{
		name:  "a Set fails if its tags cannot be verified",
		edits: []edit{{"cache/internal/engine/write.go", "if row.Tags != nil && e.loader == nil {", "if row.Tags != nil && verdict == validity.Invalid && e.loader == nil {"}},
		test:  "TestSet_RepeatsAfterSkippedTagInvalidations$",
	},
	{
		name:  "a gap does not detach flights",
		edits: []edit{{"cache/internal/local/stamp.go", "s.Cache == other.Cache && ", ""}},
		test:  "TestBus_GapDetachesFlights$",
	},
	{
		name:  "a gap does not invalidate reads in flight",
		edits: []edit{{"cache/internal/engine/local.go", "\trow.Stamp = t.Stamp\n", "\trow.Stamp = t.Stamp\n\trow.Stamp.Cache = e.Validity.All.Now()\n"}},
		test:  "TestRule5_GapInvalidatesReadsInFlight$",
	},
	{
		name:  "no action on a new subscription",
		edits: []edit{{"invalidation/receive.go", "		b.gap(CauseSubscribed)\n", ""}},
		test:  "TestBus_SubscriptionDiscardsEarlierEntries$",
	},
	{
		name: "fill after a Redis error",
		edits: []edit{
			{"cache/internal/engine/fill.go", "case f.degraded():\n", "case f.why() == WhyBypassed:\n"},
			{"cache/internal/store/redis_fill.go", "lease := &fill.Request.Granted\n", "lease := &fill.Request.Granted\n\tlease.key = fill.Request.Physical\n"},
		},
		test: "TestRule3_RedisIsFilledOnlyUnderALiveLease$",
	},
	{
		name: "one token per process",
		edits: []edit{
			{"cache/internal/store/frame.go", "\tbinary.LittleEndian.PutUint64(t[:8], rand.Uint64())\n\tbinary.LittleEndian.PutUint64(t[8:], rand.Uint64())\n", "\tbinary.LittleEndian.PutUint64(t[:8], processToken)\n"},
			{"cache/internal/store/frame.go", "func (t Token) isWriter() bool", "var processToken = rand.Uint64()\n\nfunc (t Token) isWriter() bool"},
		},
		test: "TestRule3_RedisIsFilledOnlyUnderALiveLease$",
	},
	{
		name:  "messages are ignored, on a cluster",
		edits: []edit{{"cache/internal/engine/messages.go", "\t\te.evictInvalidated(key)\n", "\t\t_ = key\n"}},
		test:  "TestHistory_MeetsGuarantees_Long/cluster", in: "./internal/dev/history", flags: []string{"-history.faults=8", "-history.ops=60000"},
	},
	{
		name:  "a rejected entry leaves the old one",
		edits: []edit{{"cache/internal/local/put.go", "s.drop(hash)\n\t\treturn false", "return false"}},
		test:  "TestWindow_ChangeDuringMove", in: "./cache/internal/local",
	},
	{
		name: "DegradedTTL is ignored",
		edits: []edit{
			{"cache/internal/engine/local.go", "return min(ttl, e.rt.DegradedTTL)", "return ttl"},
			{"cache/internal/engine/fill.go", "min(life.ttl, e.rt.DegradedTTL)", "life.ttl"},
		},
		test: "TestFallback_DegradedEntryIsKeptBriefly$",
	},
	{
		name:  "local TTL is not shortened while the bus is down",
		edits: []edit{{"cache/internal/engine/local.go", "return min(ttl, e.rt.Heartbeat)", "return ttl"}},
		test:  "TestBus_EntryExpiresAfterOneHeartbeatWhileDown$",
	},
	{
		name:  "entries count as fresh while the server's time is unknown",
		edits: []edit{{"cache/internal/store/redis_read.go", "return l.ServerTime.Known && l.frame.LoadedAt", "return !l.ServerTime.Known || l.frame.LoadedAt"}},
		test:  "TestRule10_UnknownServerTimeIsNotGuessed$",
	},
	{
		name: "a load that ends during Close is stored",
		edits: []edit{
			{"cache/internal/engine/local.go", "if e.ended() {", "if false {"},
			{"cache/internal/engine/local.go", "\trow.Stamp = t.Stamp\n", "\trow.Stamp = t.Stamp\n\trow.Stamp.Cache = e.Validity.All.Now()\n"},
		},
		test: "TestClose_ConcurrentUpdateDoesNotFillTheLocalTier$",
	},
	{
		name:  "Redis takes an older version",
		edits: []edit{{"cache/internal/store/lua/fill.lua", "if theirs > ours then outcome = 3 end", ""}},
		test:  "TestVersion_NeverDecreases$",
	},
	{
		name:  "the local tier takes an older version",
		edits: []edit{{"cache/internal/local/put.go", "l.version(stored) > version", "false"}},
		test:  "TestVersion_LocalTierRejectsAnOlderVersion$",
	},
	{
		name:  "a canceled read keeps its lease",
		edits: []edit{{"cache/internal/engine/lookup.go", " && f.State != store.StateGranted", ""}},
		test:  "TestMergedRead_AbandonedLeaseIsReleased$",
	},
	{
		name: "a refresh that looks at the pending deletes first",
		edits: []edit{
			{"cache/internal/engine/refresh.go", "\t\tif physical, hash, err :=", "\t\twaits := e.Pending.Any()\n\t\tif physical, hash, err :="},
			{"cache/internal/engine/refresh.go", "f.mayRead(false) {", "!waits {\n\t\t\t\tf.deletePending = false"},
		},
		test: "TestRule11_RefreshTakesItsGenerationFirst$",
	},
	{
		name:  "a completed flight is shared beyond the local TTL",
		edits: []edit{{"cache/internal/engine/fill.go", "a.end = now + int64(e.localTTL(ttl, bus, f.degraded()));", "a.end, _ = now+int64(ttl), bus;"}},
		test:  "TestGet_CompletedFlightExpiresWithLocalTTL$",
	},
	{
		name:  "a batch that loses its leases",
		edits: []edit{{"cache/internal/engine/read.go", "const MaxBatch = 5_000\n", "const MaxBatch = 5_000_000\n"}},
		test:  "TestBatch_LargeBatchOutlastsItsLeaseTTL_Long$",
	},
	{
		name: "an epoch is announced before it is copied",
		edits: []edit{
			{"cache/internal/store/redis_epoch_copies.go", "send, mode, false)", "send, mode, true)"},
			{"cache/internal/store/redis_epoch_copies.go", "epochRestore, true)", "epochRestore, false)"},
		},
		test: "TestInvalidateAll_ReachesProcessThatReadsEpochCopies$",
	},
	{
		name:  "the poll ignores the copies of an epoch",
		edits: []edit{{"cache/monitor.go", "if !answered[i] {", "if answered[i] {"}},
		test:  "TestInvalidateAll_PollReadsEpochCopies$",
	},
	{
		name:  "a load is discarded because of the epoch that it read",
		edits: []edit{{"cache/internal/engine/flight.go", "\t\tf.Stamp.Cache = now\n", ""}},
		test:  "TestInvalidateAll_KeysAreReloadedOnce$",
	},
	{
		name:  "a tag that is not compared",
		edits: []edit{{"cache/internal/validity/tags.go", "return t.recent[hash] > number", "return false"}},
		test:  "TestTags_InvalidationRemovesTaggedEntries$",
	},
	{
		name:  "tags are not synced after a gap",
		edits: []edit{{"cache/internal/validity/tags_sync.go", "t.syncedGaps.Load() == t.gaps.Load()+1", "t.syncedGaps.Load() > 0"}},
		test:  "TestTags_InvalidationDuringAGapTakesEffect$",
	},
	{
		name:  "join a load from before an invalidation of its tags",
		edits: []edit{{"cache/internal/engine/sharing.go", "own != nil && own.Valid()", "own != nil"}},
		test:  "TestTags_OvertakenLoadIsNotCached$",
	},
	{
		name:  "a load takes its tag number when it ends",
		edits: []edit{{"cache/internal/engine/load.go", "\tfilled := make(", "\trun.tags = e.Validity.TagStamp()\n\tfilled := make("}},
		test:  "TestTags_OvertakenLoadIsNotCached$",
	},
	{
		name:  "a lost tag set revives entries",
		edits: []edit{{"cache/internal/store/lua/tags.lua", "floor = math.max(seen + 1, t)", "floor = 1"}},
		test:  "TestTags_LostSetRevivesNoEntries$",
	},
	{
		name:  "a Redis error counts as a miss",
		edits: []edit{{"cache/internal/store/redis_read.go", "\t\tr.Lookup = Lookup{}\n\t\ts.failed(err", "\t\tr.Lookup = Lookup{State: StateMiss, Empty: true}\n\t\ts.failed(err"}},
		test:  "TestRule6",
	},
	{
		name:  "loads without a bound",
		edits: []edit{{"cache/internal/loadlimit/limiter.go", "	if l.TryAcquire() {", "	if true {\n		return false, nil\n	} else if false {"}},
		test:  "TestRule8_LoadsAreBoundedAndWaitInOrder$",
	},
	{
		name:  "a local entry gets the full TTL",
		edits: []edit{{"cache/internal/engine/local.go", "e.localTTL(life.ttl, bus,", "e.localTTL(e.policy.TTL, bus,"}},
		test:  "TestRule9",
	},
	{
		name:  "a nested loader outlives its slot",
		edits: []edit{{"cache/internal/engine/nested.go", "return s.leaveSlot", "s.leaveSlot()\n\t\t\t\treturn func() {}"}},
		test:  "TestNested_SlotIsHeldUntilTheInnerLoaderReturns",
	},
	{
		name:  "a load slot is released early",
		edits: []edit{{"cache/internal/engine/loader.go", "\t\tdefer scope.leaveSlot()\n", "\t\tscope.leaveSlot()\n"}},
		test:  "TestRule12_SlotIsHeldUntilTheLoaderReturns$",
	},
	{
		name:  "one denied key prevents the deletion of its batch",
		edits: []edit{{"cache/internal/store/redis_delete.go", "if len(commands) < len(physical) && ", "if false && "}},
		test:  "TestPermissions_DeniedKeyDoesNotBlockOtherDeletes$",
	},
	{
		name:  "tags of old entries are not looked up",
		edits: []edit{{"cache/internal/validity/tags_sync.go", "t.apply(&found)", "_ = found"}},
		test:  "TestInvalidate_HoldsOnEveryReadPath_Long/tag",
	},
	{
		name:  "unverifiable tags count as valid",
		edits: []edit{{"cache/internal/engine/tags.go", "verdict = validity.Unknown", ""}},
		test:  "TestTags_NoStaleValueWhileTagNodeIsDown$",
	},
	{
		name:  "consistency: the cached epoch is trusted",
		edits: []edit{{"cache/internal/engine/lookup.go", "options.latest || f.Epoch == 0", "f.Epoch == 0"}},
		test:  "TestConsistent_SeesInvalidationsWithoutAMessage",
	},
	{
		name:  "consistency: tags are not read",
		edits: []edit{{"cache/internal/engine/lookup.go", "read.Tags = e.Validity.CatchUp", ""}},
		test:  "TestConsistent_SeesInvalidationsWithoutAMessage",
	},
	{
		name:  "consistency: any running load is shared",
		edits: []edit{{"cache/internal/engine/sharing.go", "return start.at >= need.since ||", "return true ||"}},
		test:  "TestConsistent_SeesInvalidationsWithoutAMessage",
	},
	{
		name:  "consistency: nested loads use the local tier",
		edits: []edit{{"cache/internal/engine/sharing.go", "nested, f.start = mode.Nested, loadStart{now,", "nested, f.start = mode.Default, loadStart{now,"}},
		test:  "TestConsistent_SeesInvalidationsWithoutAMessage",
	},
	{
		name:  "consistency: a local entry is served stale",
		edits: []edit{{"cache/internal/engine/stale.go", "f.need.since == 0 && ", ""}},
		test:  "TestConsistent_WithoutRedis",
	},
	{
		name:  "consistency: a batch is sent once",
		edits: []edit{{"internal/nesting/nesting.go", "min(targets, MaxDepth)", "1"}},
		test:  "TestInTx_NestedCaches",
	},
	{
		name:  "consistency: a write does not start a session",
		edits: []edit{{"cache/internal/engine/set.go", "e.rt.extendSession(ctx)", ""}},
		test:  "TestMiddleware_", in: "./cache/session",
	},
	{
		name:  "consistency: markers are ignored",
		edits: []edit{{"cache/internal/engine/fill.go", "fill.Expires, fill.Stale, row.Lagging = earlier(fill.Expires, f.expires), 0, true", ""}},
		test:  "TestReplicaLag_EntryExpires",
	},
	{
		name:  "consistency: a late caller shares a load from the replica",
		edits: []edit{{"cache/internal/engine/sharing.go", "a.expires != 0 && arrived.at", "false && arrived.at"}},
		test:  "TestReplicaLag_EntryExpires",
	},
	{
		name:  "only copy: a delayed delete removes later values",
		edits: []edit{{"cache/internal/store/lua/delete.lua", "if not (cutoff and spares(header(key), cutoff)) then", "if true then"}},
		test:  "TestReplay_SparesValues",
	},
	{
		name:  "only copy: a replay spares earlier values",
		edits: []edit{{"cache/internal/store/lua/prelude.lua", " and read64(head, 9) > time", ""}},
		test:  "TestReplay_RemovesValues",
	},
	{
		name:  "only copy: a late fill undoes an invalidation",
		edits: []edit{{"cache/internal/store/lua/fill_timed.lua", "if head and read64(head, 9) > began then return refuse(0) end", ""}},
		test:  "TestSet_LateFill",
	},
	{
		name:  "only copy: live entries are evicted before dead ones",
		edits: []edit{{"cache/internal/local/put.go", "if l.onlyCopies {", "if false {"}},
		test:  "TestOpenLocal_DeadEntries",
	},
	{
		name:  "index: a mapping is not confirmed for a new version of its row",
		edits: []edit{{"cache/index_lookup.go", "(row.Origin == 0 || row.Origin != id.Origin)", "row.Origin == 0"}},
		test:  "TestIndex_SoftDelete",
	},
	{
		name:  "refresh: an empty result is stored",
		edits: []edit{{"cache/internal/engine/refresh_context.go", "\treturn nothing\n", "\treturn false\n"}},
		test:  "TestRefresh_NeverHides",
	},
	{
		name:  "a late caller shares a slow load while the bus is down",
		edits: []edit{{"cache/internal/engine/sharing.go", "need.since == 0 && e.tooOld(f, a, arrived)", "false"}},
		test:  "TestBus_LateReadOfASlowLoadWhileDown$",
	},
	{
		name:  "the lease script rejects entries with a newer epoch",
		edits: []edit{{"cache/internal/store/lua/lease.lua", "read64(current, 65) >= epoch and", "read64(current, 65) == epoch and"}},
		test:  "TestJudge_", in: "./cache/internal/store",
	},
	{
		name:  "a local entry outlives its Redis expiry",
		edits: []edit{{"cache/internal/engine/local.go", "row.SetLifetime(expires,", "row.SetLifetime(expires+int64(200*time.Millisecond),"}},
		test:  "TestRule9",
	},
	{
		name:  "stale values are served beyond StaleTTL",
		edits: []edit{{"cache/internal/store/request.go", "(expires-l.ServerTime.Latest)*", "(expires-l.frame.FreshUntil)*"}},
		test:  "TestStale_ValueFromRedisEndsWithStaleTTL$",
	},
	{
		name:  "nested: waits between loads are not recorded",
		edits: []edit{{"cache/internal/engine/deadlock.go", "\t\tl.waitsFor[other]++\n", ""}},
		test:  "TestNested_FetchClosures",
	},
	{
		name:  "memory: a failed write removes a later value",
		edits: []edit{{"cache/internal/store/memory.go", "}) || !conditional", "}) || true"}},
		test:  "TestStore_DeleteOfAFailedWrite", in: "./cache/internal/store",
	},
	{
		name:  "memory: a write is stored without its lease",
		edits: []edit{{"cache/internal/store/memory.go", "release() || f.Overlap > 0", "release() || true"}},
		test:  "TestStore_WriterRevokes", in: "./cache/internal/store",
	},
	{
		name:  "a compact entry has no version",
		edits: []edit{{"cache/internal/store/frame_compact.go", " sectionVersion: f.Version,", ""}},
		test:  "TestStore_HigherVersionIsProtectedUntilInvalidated$", in: "./cache/internal/store",
	},
}
