package main

// cacheMutants are bugs in package cache that a specific test must find.
var cacheMutants = []mutant{
	{
		name:  "a shared flight is reused",
		edits: []edit{{"cache/flight.go", "if f.done == nil && !f.shared {", "if f.done == nil || f.shared {"}},
		test:  "TestGet_SharedFlightIsNotReused$",
	},
	{
		name:  "a gap does not detach flights",
		edits: []edit{{"cache/internal/local/stamp.go", "s.Local == other.Local && ", ""}},
		test:  "TestBus_GapDetachesFlights$",
	},
	{
		name:  "a gap does not invalidate reads in flight",
		edits: []edit{{"cache/local.go", "if !c.validity.Fresh(f.Stamp, f.hash) && f.leased == nil {", "if f.Stamp.Local = c.validity.Epochs.Local.Now(); !c.validity.Fresh(f.Stamp, f.hash) {"}},
		test:  "TestRule5_GapInvalidatesReadsInFlight$",
	},
	{
		name:  "no action on a new subscription",
		edits: []edit{{"invalidation/receive.go", "		b.gap(CauseSubscribed)\n", ""}},
		test:  "TestBus_SubscriptionDiscardsEarlierEntries$",
	},
	{
		name:  "fill after a Redis error",
		edits: []edit{{"cache/load.go", "case a.withoutRedis():", "case a.why == WhyBypassed:"}},
		test:  "TestRule3_RedisIsFilledOnlyUnderALiveLease$",
	},
	{
		name:  "one token per process",
		edits: []edit{{"cache/internal/store/frame.go", "	binary.LittleEndian.PutUint64(t[:8], rand.Uint64())\n	binary.LittleEndian.PutUint64(t[8:], rand.Uint64())\n", "	binary.LittleEndian.PutUint64(t[:8], processToken)\n"}, {"cache/internal/store/frame.go", "func (t Token) writers() bool", "var processToken = rand.Uint64()\n\nfunc (t Token) writers() bool"}},
		test:  "TestRule3_RedisIsFilledOnlyUnderALiveLease$",
	},
	{
		name:  "messages are ignored, on a cluster",
		edits: []edit{{"cache/cache.go", "				c.evictEncoded(key)\n", ""}},
		test:  "TestHistory_MeetsGuarantees_Long/cluster", in: "./internal/dev/history", flags: []string{"-history.faults=8", "-history.ops=60000"},
	},
	{
		name:  "a rejected entry leaves the old one",
		edits: []edit{{"cache/internal/local/tier.go", "s.drop(hash)\n\t\treturn false", "return false"}},
		test:  "TestWindow_ChangeDuringMove", in: "./cache/internal/local",
	},
	{
		name: "DegradedTTL is ignored",
		edits: []edit{
			{"cache/local.go", "		ttl = min(ttl, c.client.config.DegradedTTL)\n", ""},
			{"cache/fill.go", "min(f.TTL, c.client.config.DegradedTTL)", "f.TTL"},
		},
		test: "TestFallback_DegradedEntryIsKeptBriefly$",
	},
	{
		name:  "local TTL is not shortened while the bus is down",
		edits: []edit{{"cache/local.go", "		ttl = min(ttl, c.client.config.Heartbeat)\n", ""}},
		test:  "TestBus_EntryExpiresAfterOneHeartbeatWhileDown$",
	},
	{
		name:  "entries count as fresh while the server's time is unknown",
		edits: []edit{{"cache/internal/store/read.go", "return r.ServerTime.Known && r.Frame.LoadedAt", "return !r.ServerTime.Known || r.Frame.LoadedAt"}},
		test:  "TestRule10_UnknownServerTimeIsNotGuessed$",
	},
	{
		name:  "a load that ends during Close is stored",
		edits: []edit{{"cache/local.go", "if c.local == nil || c.ended() {", "if c.local == nil {"}, {"cache/local.go", "if !c.validity.Fresh(f.Stamp, f.hash) && f.leased == nil {", "if f.Stamp.Local = c.validity.Epochs.Local.Now(); !c.validity.Fresh(f.Stamp, f.hash) {"}},
		test:  "TestClose_ConcurrentUpdateDoesNotFillTheLocalTier$",
	},
	{
		name:  "Redis takes an older version",
		edits: []edit{{"cache/internal/store/lua/fill.lua", "if theirs > ours then outcome = 3 end", ""}},
		test:  "TestVersion_NeverDecreases$",
	},
	{
		name:  "the local tier takes an older version",
		edits: []edit{{"cache/local.go", "c.version(last.Value) > version {", "c.version(last.Value) > version && false {"}},
		test:  "TestVersion_LocalTierRejectsAnOlderVersion$",
	},
	{
		name:  "a canceled read keeps its lease",
		edits: []edit{{"cache/read.go", "			if a.reading.State != store.StateGranted {\n", "			if true {\n"}},
		test:  "TestMergedRead_AbandonedLeaseIsReleased$",
	},
	{
		name: "a refresh that looks at the pending deletes first",
		edits: []edit{
			{"cache/refresh.go", "		f := c.newFlight(key, hash)\n", "		waits := c.pending.Has(physical)\n		f := c.newFlight(key, hash)\n"},
			{"cache/refresh.go", "		if c.pending.Has(physical) {\n", "		if waits {\n"},
		},
		test: "TestRule11_RefreshTakesItsGenerationFirst$",
	},
	{
		name:  "a completed flight is shared beyond the local TTL",
		edits: []edit{{"cache/load.go", "ans.end = now + int64(c.localTTL(ttl, bus, a.withoutRedis()))", "ans.end, _ = now+int64(ttl), bus"}},
		test:  "TestGet_CompletedFlightExpiresWithLocalTTL$",
	},
	{
		name:  "a batch that loses its leases",
		edits: []edit{{"cache/batch.go", "const maxBatch = 5_000\n", "const maxBatch = 5_000_000\n"}},
		test:  "TestBatch_LargeBatchOutlastsItsLeaseTTL_Long$",
	},
	{
		name:  "a load is discarded because of the epoch that it read",
		edits: []edit{{"cache/flight.go", "	if f.Stamp.Local == before {\n		f.Stamp.Local = now\n	}\n", ""}},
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
		edits: []edit{{"cache/verify.go", "return a.tags != nil && a.tags.Valid()", "return true"}},
		test:  "TestTags_OvertakenLoadIsNotCached$",
	},
	{
		name:  "a load takes its tag number when it ends",
		edits: []edit{{"cache/load.go", "c.encodeResult(a, ans, tagsBefore)", "c.encodeResult(a, ans, c.validity.TagStamp())"}},
		test:  "TestTags_OvertakenLoadIsNotCached$",
	},
	{
		name:  "a lost tag set revives entries",
		edits: []edit{{"cache/internal/store/lua/tags.lua", "floor = math.max(seen + 1, t)", "floor = 1"}},
		test:  "TestTags_LostSetRevivesNoEntries$",
	},
	{
		name:  "a Redis error counts as a miss",
		edits: []edit{{"cache/internal/store/read.go", "		*out = Lookup{}\n		r.failed(err", "		*out = Lookup{State: StateMiss, Empty: true}\n		r.failed(err"}},
		test:  "TestRule6",
	},
	{
		name:  "loads without a bound",
		edits: []edit{{"cache/internal/loadlimit/limiter.go", "	if l.TryAcquire() {", "	if true {\n		return false, nil\n	} else if false {"}},
		test:  "TestRule8_LoadsAreBoundedAndWaitInOrder$",
	},
	{
		name:  "a local entry gets the full TTL",
		edits: []edit{{"cache/local.go", "	ttl = c.localTTL(ttl, bus, f.withoutRedis)\n", "	ttl = c.localTTL(c.policy.TTL, bus, f.withoutRedis)\n"}},
		test:  "TestRule9",
	},
	{
		name:  "a load slot is released early",
		edits: []edit{{"cache/load.go", "		if leave != nil {\n			defer leave()\n		}\n", "		if leave != nil {\n			leave()\n		}\n"}},
		test:  "TestRule12_SlotIsHeldUntilTheLoaderReturns$",
	},
	{
		name:  "one denied key prevents the deletion of its batch",
		edits: []edit{{"cache/internal/store/remove.go", "if len(commands) < len(physical) && ", "if false && "}},
		test:  "TestPermissions_DeniedKeyDoesNotBlockOtherDeletes$",
	},
	{
		name:  "tags of old entries are not looked up",
		edits: []edit{{"cache/internal/validity/tags_sync.go", "t.apply(&found)", "_ = found"}},
		test:  "TestInvalidate_HoldsOnEveryReadPath/tag",
	},
	{
		name:  "unverifiable tags count as valid",
		edits: []edit{{"cache/verify.go", "verdict = validity.Unknown", ""}},
		test:  "TestTags_NoStaleValueWhileTagNodeIsDown$",
	},
	{
		name:  "consistency: the cached epoch is trusted",
		edits: []edit{{"cache/probe.go", "f.Epoch = 0 //", "_ = f //"}},
		test:  "TestConsistent_SeesInvalidationsWithoutAMessage",
	},
	{
		name:  "consistency: tags are not read",
		edits: []edit{{"cache/probe.go", "if c.hooks.Tags != nil {", "if false {"}},
		test:  "TestConsistent_SeesInvalidationsWithoutAMessage",
	},
	{
		name:  "consistency: any running load is shared",
		edits: []edit{{"cache/consistent.go", "return start.at >= need.since ||", "return true ||"}},
		test:  "TestConsistent_SeesInvalidationsWithoutAMessage",
	},
	{
		name:  "consistency: nested loads use the local tier",
		edits: []edit{{"cache/consistent.go", "nested, a.start = mode.Nested,", "nested, a.start = mode.Default,"}},
		test:  "TestConsistent_SeesInvalidationsWithoutAMessage",
	},
	{
		name:  "consistency: a local entry is served stale",
		edits: []edit{{"cache/stale.go", "a.need.since == 0 && ", ""}},
		test:  "TestConsistent_WithoutRedis",
	},
	{
		name:  "consistency: a batch is sent once",
		edits: []edit{{"internal/nesting/nesting.go", "min(targets, MaxDepth)", "1"}},
		test:  "TestInTx_NestedCaches",
	},
	{
		name:  "consistency: a write does not start a session",
		edits: []edit{{"cache/set.go", "c.client.extendSession(ctx)", ""}},
		test:  "TestMiddleware_", in: "./cache/session",
	},
	{
		name:  "consistency: markers are ignored",
		edits: []edit{{"cache/fill.go", "f.Expires, f.Stale = a.expires, 0", ""}},
		test:  "TestReplicaLag_EntryExpires",
	},
	{
		name:  "consistency: a late caller shares a load from the replica",
		edits: []edit{{"cache/shared_answer.go", "a.expires != 0 && arrived.at", "false && arrived.at"}},
		test:  "TestReplicaLag_EntryExpires",
	},
	{
		name:  "only copy: a delayed delete removes later values",
		edits: []edit{{"cache/internal/store/lua/delete.lua", "if not (cutoff and writtenAfter(header(key), cutoff)) then", "if true then"}},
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
		edits: []edit{{"cache/internal/local/tier.go", "if l.onlyCopies {", "if false {"}},
		test:  "TestOpenLocal_DeadEntries",
	},
	{
		name:  "index: a mapping is not confirmed for a new version of its row",
		edits: []edit{{"cache/index_lookup.go", "(row.origin == 0 || row.origin != id.origin)", "row.origin == 0"}},
		test:  "TestIndex_SoftDelete",
	},
	{
		name:  "refresh: an empty result is stored",
		edits: []edit{{"cache/refresh_context.go", "\treturn nothing\n", "\treturn false\n"}},
		test:  "TestRefresh_NeverHides",
	},
	{
		name:  "a late caller shares a slow load while the bus is down",
		edits: []edit{{"cache/shared_answer.go", "need.since == 0 && c.tooOld(f, a, arrived)", "false"}},
		test:  "TestBus_LateReadOfASlowLoadWhileDown$",
	},
	{
		name:  "the lease script rejects entries with a newer epoch",
		edits: []edit{{"cache/internal/store/lua/lease.lua", "read64(current, 65) >= epoch and", "read64(current, 65) == epoch and"}},
		test:  "TestJudge_", in: "./cache/internal/store",
	},
	{
		name:  "a local entry outlives its Redis expiry",
		edits: []edit{{"cache/local.go", "f.key, f.Stamp, now+int64(ttl)", "f.key, f.Stamp, now+int64(ttl+200*time.Millisecond)"}},
		test:  "TestRule9",
	},
	{
		name:  "stale values are served beyond StaleTTL",
		edits: []edit{{"cache/stale.go", "(expires-r.ServerTime.Latest)*", "(expires-r.Frame.FreshUntil)*"}},
		test:  "TestStale_ValueFromRedisEndsWithStaleTTL$",
	},
	{
		name:  "nested: waits between loads are not recorded",
		edits: []edit{{"cache/deadlock.go", "\t\tl.waitsFor[other]++\n", ""}},
		test:  "TestNested_FetchClosures",
	},
}
