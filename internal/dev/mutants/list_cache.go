package main

// cacheMutants are bugs in package cache that a specific test must find.
var cacheMutants = []mutant{
	{
		name:  "a shared flight is reused",
		edits: []edit{{"cache/internal/engine/reading/reader.go", "op.own.done != nil || op.own.shared ||", "op.own.done != nil && !op.own.shared ||"}},
		test:  "TestGet_SharedFlightIsNotReused$",
	},
	{
		name:  "a handoff is kept in the local tier",
		edits: []edit{{"cache/internal/engine/reading/lookup.go", "if f.HandedOff {", "if false {"}},
		test:  "TestHotKey_WaitersGetTheResultOfARevokedLease$",
	},
	{
		name:  "a handoff is shared with a caller that arrived much later",
		edits: []edit{{"cache/internal/engine/reading/sharing.go", "case a.handedOff:", "case false:"}},
		test:  "TestHotKey_HandoffIsNotSharedWithLaterCallers$",
	},
	{
		name:  "a Set fails if its tags cannot be verified",
		edits: []edit{{"cache/internal/engine/writing/write.go", "!hookFailed && wr.Kind.OnlyCopies", "!hookFailed && verdict == validity.Invalid && wr.Kind.OnlyCopies"}},
		test:  "TestSet_RepeatsAfterSkippedTagInvalidations$",
	},
	{
		name:  "a gap does not detach flights",
		edits: []edit{{"cache/internal/local/stamp.go", "s.Cache == other.Cache && ", ""}},
		test:  "TestBus_GapDetachesFlights$",
	},
	{
		name:  "a gap does not invalidate reads in flight",
		edits: []edit{{"cache/internal/engine/tiers/copies.go", "\trow.Stamp = item.Stamp\n", "\trow.Stamp = item.Stamp\n\trow.Stamp.Cache = t.Validity.All.Now()\n"}},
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
			{"cache/internal/engine/reading/filler.go", "case f.degraded():\n", "case f.why() == base.WhyBypassed:\n"},
			{"cache/internal/store/redis_fill.go", "lease := &fill.Request.Granted\n", "lease := &fill.Request.Granted\n\tlease.key = fill.Request.Physical\n"},
		},
		test: "TestRule3_RedisIsFilledOnlyUnderALiveLease$",
	},
	{
		name: "one token per process",
		edits: []edit{
			{"cache/internal/frame/token.go", "\tbinary.LittleEndian.PutUint64(t[:8], rand.Uint64())\n\tbinary.LittleEndian.PutUint64(t[8:], rand.Uint64())\n", "\tbinary.LittleEndian.PutUint64(t[:8], processToken)\n"},
			{"cache/internal/frame/token.go", "func (t Token) IsWriter() bool", "var processToken = rand.Uint64()\n\nfunc (t Token) IsWriter() bool"},
		},
		test: "TestRule3_RedisIsFilledOnlyUnderALiveLease$",
	},
	{
		name:  "messages are ignored, on a cluster",
		edits: []edit{{"cache/internal/engine/tiers/invalidate.go", "\t\tt.evictInvalidated(key)\n", "\t\t_ = key\n"}},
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
			{"cache/internal/engine/tiers/copies.go", "return min(ttl, t.Client.DegradedTTL)", "return ttl"},
			{"cache/internal/engine/reading/fill.go", "life.TTL = min(life.TTL, fl.Client.DegradedTTL)", ""},
		},
		test: "TestFallback_DegradedEntryIsKeptBriefly$",
	},
	{
		name:  "local TTL is not shortened while the bus is down",
		edits: []edit{{"cache/internal/engine/tiers/copies.go", "return min(ttl, t.Client.Heartbeat)", "return ttl"}},
		test:  "TestBus_EntryExpiresAfterOneHeartbeatWhileDown$",
	},
	{
		name:  "entries count as fresh while the server's time is unknown",
		edits: []edit{{"cache/internal/store/redis_read.go", "return l.unexpired() && ", "return !l.ServerTime.Known || l.unexpired() && "}},
		test:  "TestRule10_UnknownServerTimeIsNotGuessed$",
	},
	{
		name: "a load that ends during Close is stored",
		edits: []edit{
			{"cache/internal/engine/tiers/copies.go", "if t.Ended() {", "if false {"},
			{"cache/internal/engine/tiers/copies.go", "\trow.Stamp = item.Stamp\n", "\trow.Stamp = item.Stamp\n\trow.Stamp.Cache = t.Validity.All.Now()\n"},
		},
		test: "TestClose_ConcurrentUpdateDoesNotFillTheLocalTier$",
	},
	{
		name:  "Close skips the deletes of closed caches",
		edits: []edit{{"cache/close.go", "range c.rt.Delivery.Retrying()", "range c.queues()"}},
		test:  "TestClose_CoversTheDeletesOfClosedCaches$",
	},
	{
		name:  "Redis takes an older version",
		edits: []edit{{"cache/internal/store/lua/fill.lua", "version ~= '' and hasHigherVersion(header, version)", "false"}},
		test:  "TestVersion_NeverDecreases$",
	},
	{
		name:  "the local tier takes an older version",
		edits: []edit{{"cache/internal/local/put.go", "l.version(stored) > version", "false"}},
		test:  "TestVersion_LocalTierRejectsAnOlderVersion$",
	},
	{
		name:  "a canceled read keeps its lease",
		edits: []edit{{"cache/internal/engine/tiers/item.go", "case t.State == store.StateGranted,", "case false,"}},
		test:  "TestMergedRead_AbandonedLeaseIsReleased$",
	},
	{
		name: "a refresh that looks at the pending deletes first",
		edits: []edit{
			{"cache/internal/engine/reading/refresh.go", "\t\taddress, err := r.Keys.Locate(", "\t\twaits := r.tiers.Pending.Any()\n\t\taddress, err := r.Keys.Locate("},
			{"cache/internal/engine/reading/refresh.go", "f.MayRead(tiers.ReadOptions{}) {", "!waits {\n\t\t\tf.DeletePending = false"},
		},
		test: "TestRule11_RefreshTakesItsGenerationFirst$",
	},
	{
		name:  "a completed flight is shared beyond the local TTL",
		edits: []edit{{"cache/internal/engine/reading/filler.go", "Add(fl.tiers.LocalTTL(ttl, s.bus, f.degraded()))", "Add(ttl)"}},
		test:  "TestGet_CompletedFlightExpiresWithLocalTTL$",
	},
	{
		name:  "a batch that loses its leases",
		edits: []edit{{"cache/internal/engine/reading/read.go", "const MaxBatch = 5_000\n", "const MaxBatch = 5_000_000\n"}},
		test:  "TestBatch_LargeBatchOutlastsItsLeaseTTL_Long$",
	},
	{
		name: "an epoch is announced before it is copied",
		edits: []edit{
			{"cache/internal/store/redis_epoch_copies.go", "send, mode, message{})", "send, mode, e.publisher.allMessage(0))"},
			{"cache/internal/store/redis_epoch_copies.go", "epochRestore, e.publisher.allMessage(detail))", "epochRestore, func(int64) message { return message{} }(detail))"},
		},
		test: "TestInvalidateAll_ReachesProcessThatReadsEpochCopies$",
	},
	{
		name:  "the poll ignores the copies of an epoch",
		edits: []edit{{"cache/poll.go", "if !answered[i] {", "if answered[i] {"}},
		test:  "TestInvalidateAll_PollReadsEpochCopies$",
	},
	{
		name:  "a load is discarded because of the epoch that it read",
		edits: []edit{{"cache/internal/engine/tiers/item.go", "\t\tt.Stamp.Cache = now\n", ""}},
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
		edits: []edit{{"cache/internal/engine/reading/sharing.go", "own != nil && own.Valid()", "own != nil"}},
		test:  "TestTags_OvertakenLoadIsNotCached$",
	},
	{
		name:  "a load takes its tag number when it ends",
		edits: []edit{{"cache/internal/engine/reading/read.go", "\tfilled := make(", "\trun.tags = r.tiers.Validity.TagStamp()\n\tfilled := make("}},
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
		edits: []edit{{"cache/internal/engine/tiers/copies.go", "t.LocalTTL(life.TTL, bus,", "t.LocalTTL(t.Policy.TTL, bus,"}},
		test:  "TestRule9",
	},
	{
		name:  "a nested loader outlives its slot",
		edits: []edit{{"cache/internal/engine/loading/slots.go", "return holder.leaveSlot", "holder.leaveSlot()\n\t\t\treturn func() {}"}},
		test:  "TestNested_SlotIsHeldUntilTheInnerLoaderReturns",
	},
	{
		name:  "a load slot is released early",
		edits: []edit{{"cache/internal/engine/loading/runner.go", "\t\tdefer scope.leaveSlot()\n", "\t\tscope.leaveSlot()\n"}},
		test:  "TestRule12_SlotIsHeldUntilTheLoaderReturns$",
	},
	{
		name:  "one denied key prevents the deletion of its batch",
		edits: []edit{{"cache/internal/store/redis_delete.go", "if len(commands) < len(all) && ", "if false && "}},
		test:  "TestPermissions_DeniedKeyDoesNotBlockOtherDeletes$",
	},
	{
		name:  "tags of old entries are not looked up",
		edits: []edit{{"cache/internal/validity/tags_sync.go", "t.apply(&found)", "_ = found"}},
		test:  "TestInvalidate_HoldsOnEveryReadPath_Long/tag",
	},
	{
		name:  "unverifiable tags count as valid",
		edits: []edit{{"cache/internal/engine/entry/decode.go", "verdict = validity.Unknown", ""}},
		test:  "TestTags_NoStaleValueWhileTagNodeIsDown$",
	},
	{
		name:  "consistency: the cached epoch is trusted",
		edits: []edit{{"cache/internal/engine/tiers/item.go", "\t\t\titem.Epoch = 0\n", ""}},
		test:  "TestConsistent_SeesInvalidationsWithoutAMessage",
	},
	{
		name:  "consistency: tags are not read",
		edits: []edit{{"cache/internal/engine/tiers/item.go", "read.Tags = t.Validity.CatchUp", ""}},
		test:  "TestConsistent_SeesInvalidationsWithoutAMessage",
	},
	{
		name:  "consistency: any running load is shared",
		edits: []edit{{"cache/internal/engine/reading/sharing.go", "return start.at >= need.since ||", "return true ||"}},
		test:  "TestConsistent_SeesInvalidationsWithoutAMessage",
	},
	{
		name:  "consistency: nested loads use the local tier",
		edits: []edit{{"cache/internal/engine/reading/sharing.go", "\t\t\tnested = mode.Nested\n", "\t\t\tif r.Kind.Tracked {\n\t\t\t\tnested = mode.Nested\n\t\t\t}\n"}},
		test:  "TestConsistent_SeesInvalidationsWithoutAMessage",
	},
	{
		name:  "consistency: a local entry is served stale",
		edits: []edit{{"cache/internal/engine/reading/stale.go", "!s.Kind.HasLocal || f.need.strict()", "!s.Kind.HasLocal"}},
		test:  "TestConsistent_WithoutRedis",
	},
	{
		name:  "consistency: a batch is sent once",
		edits: []edit{{"internal/nesting/nesting.go", "min(targets, MaxDepth)", "1"}},
		test:  "TestInTx_NestedCaches",
	},
	{
		name:  "consistency: a write does not start a session",
		edits: []edit{{"cache/internal/engine/writing/set.go", "wr.Client.ExtendSession(ctx)", ""}},
		test:  "TestMiddleware_", in: "./cache/session",
	},
	{
		name: "consistency: markers are ignored",
		edits: []edit{
			{"cache/internal/engine/reading/fill.go", "if f.lagLimit != 0 {", "if false {"},
			{"cache/internal/engine/reading/fill.go", "row.Lagging = f.lagLimit != 0", ""},
		},
		test: "TestReplicaLag_EntryExpires",
	},
	{
		name:  "consistency: a late caller shares a load from the replica",
		edits: []edit{{"cache/internal/engine/reading/sharing.go", " || a.laggedBefore(arrived)", ""}},
		test:  "TestReplicaLag_EntryExpires",
	},
	{
		name:  "a slow load is shared beyond the bound while the bus is down",
		edits: []edit{{"cache/internal/engine/reading/sharing.go", "!op.need.strict() && r.tooOld(", "!op.need.strict() && arrived.maxAge != r.Client.Heartbeat && r.tooOld("}},
		test:  "TestBus_LateReadOfASlowLoadWhileDown$",
	},
	{
		name: "only copy: a late Set is stored under the lease of any writer",
		edits: []edit{
			{"cache/internal/store/lua/fill_timed.lua", "if overlap and writtenAt(stored) > began then return FILL_SUPERSEDED end", ""},
			{"cache/internal/store/lua/fill_timed.lua", "if overlap and read64(stored, LOADED_AT.first) > began then return FILL_LEASE_LOST end", ""},
			{"cache/internal/store/lua/fill_timed.lua", " and t - began < overlap\n    if not overlaps then return FILL_LEASE_LOST end", "\n    if not overlaps then return overlap and FILL_SUPERSEDED or FILL_LEASE_LOST end"},
			{"cache/internal/store/lua/fill_timed.lua", "laterLease = string.sub(stored, LEASE.first, LEASE.last)", ""},
		},
		test: "TestSet_LateFillDoesNotUndoAnInvalidation$",
	},
	{
		name:  "only copy: a delayed delete removes later values",
		edits: []edit{{"cache/internal/store/lua/delete.lua", "spared = cutoff and", "spared = false and"}},
		test:  "TestReplay_SparesValues",
	},
	{
		name:  "only copy: a replay spares earlier values",
		edits: []edit{{"cache/internal/store/lua/delete.lua", "(key)) > cutoff", "(key)) > 0"}},
		test:  "TestReplay_RemovesValues",
	},
	{
		name:  "only copy: a late fill undoes an invalidation",
		edits: []edit{{"cache/internal/store/lua/fill_timed.lua", "if overlap and read64(stored, LOADED_AT.first) > began then return FILL_LEASE_LOST end", ""}},
		test:  "TestSet_LateFill",
	},
	{
		name:  "only copy: live entries are evicted before dead ones",
		edits: []edit{{"cache/internal/local/put.go", "if l.onlyCopies {\n\t\ts.", "if false {\n\t\ts."}},
		test:  "TestOpenLocal_DeadEntries",
	},
	{
		name:  "index: a mapping is not confirmed for a new version of its row",
		edits: []edit{{"cache/index_lookup.go", "row.Origin != 0 && row.Origin == id.Origin", "row.Origin != 0"}},
		test:  "TestIndex_SoftDelete",
	},
	{
		name:  "refresh: an empty result is stored",
		edits: []edit{{"cache/internal/engine/reading/fill.go", "!storable || distrusted ||", "!storable || distrusted && false ||"}},
		test:  "TestRefresh_NeverHides",
	},
	{
		name:  "a late caller shares a slow load while the bus is down",
		edits: []edit{{"cache/internal/engine/reading/sharing.go", "!op.need.strict() && r.tooOld(f, a, arrived)", "false"}},
		test:  "TestBus_LateReadOfASlowLoadWhileDown$",
	},
	{
		name:  "the lease script rejects entries with a newer epoch",
		edits: []edit{{"cache/internal/store/lua/lease.lua", "return epoch >= ourEpoch", "return epoch == ourEpoch"}},
		test:  "TestJudge_", in: "./cache/internal/store",
	},
	{
		name:  "a local entry outlives its Redis expiry",
		edits: []edit{{"cache/internal/engine/tiers/copies.go", "row.SetLifetime(expires,", "row.SetLifetime(expires.Add(200*time.Millisecond),"}},
		test:  "TestRule9",
	},
	{
		name:  "stale values are served beyond StaleTTL",
		edits: []edit{{"cache/internal/store/request.go", "expires.Sub(l.ServerTime.Latest)", "expires.Sub(l.frame.FreshUntil)"}},
		test:  "TestStale_ValueFromRedisEndsWithStaleTTL$",
	},
	{
		name:  "nested: waits between loads are not recorded",
		edits: []edit{{"cache/internal/engine/loading/deadlock.go", "\t\tg.waitsFor[other]++\n", ""}},
		test:  "TestNested_FetchClosures",
	},
	{
		name:  "memory: a failed write removes a later value",
		edits: []edit{{"cache/internal/store/memory.go", "return removed || !conditional", "return removed || true"}},
		test:  "TestStore_DeleteOfAFailedWrite", in: "./cache/internal/store",
	},
	{
		name:  "memory: a write is stored without its lease",
		edits: []edit{{"cache/internal/store/memory.go", "held || f.Overlap > 0", "held || true"}},
		test:  "TestStore_WriterRevokes", in: "./cache/internal/store",
	},
	{
		name:  "a compact entry has no version",
		edits: []edit{{"cache/internal/frame/compact.go", "\t\tsectionVersion:      f.Version,\n", ""}},
		test:  "TestStore_HigherVersionIsProtectedUntilInvalidated$", in: "./cache/internal/store",
	},
	{
		name:  "only a loader's own chain is checked for deadlocks",
		edits: []edit{{"cache/internal/engine/loading/deadlock.go", "\t\tg.waitsFor[other]++\n", ""}},
		test:  "TestNested_BatchesThatNeedEachOther",
	},
}
