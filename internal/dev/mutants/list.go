package main

var mutants = []mutant{
	{
		name: "fill without a lease",
		edits: []edit{
			{"cache/internal/remote/lua/fill.lua", "if string.sub(held, 68, 83) == ARGV[1] then", "if true then"},
			{"cache/internal/remote/lua/fill_timed.lua", "if not holds(ARGV[1]) then", "if false then"},
		},
	},
	{
		name: "fill the local tier without a generation",
		edits: []edit{{
			"cache/local.go", "if !c.validity.Fresh(f.Stamp, f.hash) && f.leased == nil {", "if f.Stamp = c.validity.Now(f.hash); false {",
		}},
	},
	{
		name:  "join a superseded flight",
		edits: []edit{{"cache/flight.go", "if f.Stamp.Covers(mine.Stamp) &&", "if"}},
	},
	{
		name:  "reuse a flight that others know",
		edits: []edit{{"cache/flight.go", "if f.done == nil && !f.shared {", "if f.done == nil || f.shared {"}},
		test:  "TestAFlightThatOthersKnowIsNotReused$",
	},
	{
		name:  "a gap that leaves flights standing",
		edits: []edit{{"cache/internal/local/stamp.go", "s.Local == other.Local && ", ""}},
		test:  "TestAGapDisownsFlights$",
	},
	{
		name:  "a gap that leaves captured generations standing",
		edits: []edit{{"cache/local.go", "if !c.validity.Fresh(f.Stamp, f.hash) && f.leased == nil {", "if f.Stamp.Local = c.validity.Epochs.Local.Now(); !c.validity.Fresh(f.Stamp, f.hash) {"}},
		test:  "TestRule5_GapInvalidatesReadsInFlight$",
	},
	{
		name:  "no action on a gap",
		edits: []edit{{"cache/monitor.go", "cache.epochs().MarkUnverified()", "_ = cache"}},
	},
	{
		name:  "no action on a new subscription",
		edits: []edit{{"invalidation/receive.go", "		b.gap(CauseSubscribed)\n", ""}},
		test:  "TestC42",
	},
	{
		name:  "no heartbeat",
		edits: []edit{{"internal/subscribe/loop.go", "case silent < l.config.Silence:", "case silent < l.config.Silence || missing == 0:"}},
		test:  "TestC39",
	},
	{
		name:  "local first, then Redis",
		edits: []edit{{"cache/internal/validity/target.go", "t.Evict(physical[i : i+1])", ""}},
	},
	{
		name: "message before delete",
		edits: []edit{{
			"cache/internal/remote/remove.go", "		commands = append(commands, deleteScript.CommandOf(ctx, physical[from:to], args...))\n",
			"		_ = r.link.Write.Do(ctx, rediscall.NewCommand(ctx, \"publish\", m.Channel, m.Payload))\n" +
				"		commands = append(commands, deleteScript.CommandOf(ctx, physical[from:to], \"\", \"\"))\n",
		}},
	},
	{
		name:  "fill after a Redis error",
		edits: []edit{{"cache/load.go", "case a.withoutRedis():", "case a.why == WhyBypassed:"}},
		test:  "TestRule3_RedisIsFilledOnlyUnderALiveLease$",
	},
	{
		name:  "one token per process",
		edits: []edit{{"cache/internal/remote/frame.go", "	binary.LittleEndian.PutUint64(t[:8], rand.Uint64())\n	binary.LittleEndian.PutUint64(t[8:], rand.Uint64())\n", "	binary.LittleEndian.PutUint64(t[:8], processToken)\n"}, {"cache/internal/remote/frame.go", "func (t Token) writers() bool", "var processToken = rand.Uint64()\n\nfunc (t Token) writers() bool"}},
		test:  "TestRule3_RedisIsFilledOnlyUnderALiveLease$",
	},
	{
		name:  "no message",
		edits: []edit{{"cache/internal/remote/lua/delete.lua", "return {1, t, publish(ARGV[1], ARGV[2])}", "return {1, t, ''}"}},
	},
	{
		name: "a write that tells nobody",
		edits: []edit{
			{"cache/internal/remote/lua/fill.lua", "if ARGV[4] ~= '' then", "if false then"},
			{"cache/internal/remote/lua/fill_timed.lua", "return {1, t, tell and publish(ARGV[6], ARGV[7]) or ''}", "return {1, t, ''}"},
		},
	},
	{
		name:  "a message that voids no flight and no entry",
		edits: []edit{{"cache/cache.go", "				c.evictEncoded(key)\n", ""}},
	},
	{
		name:  "a message that voids nothing, on a cluster",
		edits: []edit{{"cache/cache.go", "				c.evictEncoded(key)\n", ""}},
		on:    "cluster",
	},
	{
		name:  "a batch that leaves keys out",
		edits: []edit{{"cache/batch.go", "		} else if err := c.collect(", "		} else if a.tier == TierRedis {\n		} else if err := c.collect("}},
	},
	{
		name:  "an unconfirmed delete is forgotten",
		edits: []edit{{"cache/internal/pending/unconfirmed.go", "return sequence > 0", "return sequence < 0"}},
	},
	{
		name:  "a rejected entry leaves the old one",
		edits: []edit{{"cache/internal/local/tier.go", "s.drop(hash)\n\t\treturn false", "return false"}},
		test:  "TestWindow_ChangeDuringMove", in: "./cache/internal/local",
	},
	{
		name: "the bus and Redis down, and the local tier keeps as ever",
		edits: []edit{
			{"cache/local.go", "		ttl = min(ttl, c.client.config.DegradedTTL)\n", ""},
			{"cache/fill.go", "min(f.TTL, c.client.config.DegradedTTL)", "f.TTL"},
		},
		test: "TestWhatIsLoadedWithoutRedisIsKeptAWhile$",
	},
	{
		name:  "local TTL is not shortened while the bus is down",
		edits: []edit{{"cache/local.go", "		ttl = min(ttl, c.client.config.Heartbeat)\n", ""}},
		test:  "TestBus_EntryExpiresAfterOneHeartbeatWhileDown$",
	},
	{
		name:  "slot map is reloaded only after a call that was sent",
		edits: []edit{{"internal/rediscall/slots.go", "r.slots != nil && SuggestsFailover(err)", "r.slots != nil && Unknown(err)"}},
		test:  "TestSlotMapIsReloadedWhileBreakerIsOpen$", in: "./internal/coalesce",
	},
	{
		name:  "an unknown clock calls all fresh",
		edits: []edit{{"cache/internal/remote/read.go", "return r.ServerTime.Known && r.Frame.LoadedAt", "return !r.ServerTime.Known || r.Frame.LoadedAt"}},
		test:  "TestRule10_UnknownServerTimeIsNotGuessed$",
	},
	{
		name:  "a closed client keeps what ends beside Close",
		edits: []edit{{"cache/local.go", "if c.local == nil || c.ended() {", "if c.local == nil {"}, {"cache/local.go", "if !c.validity.Fresh(f.Stamp, f.hash) && f.leased == nil {", "if f.Stamp.Local = c.validity.Epochs.Local.Now(); !c.validity.Fresh(f.Stamp, f.hash) {"}},
		test:  "TestAClosedClientKeepsNothing$",
	},
	{
		name:  "a failover that nobody makes good",
		edits: []edit{{"cache/internal/pending/replay.go", "range q.recent.take(q.rt.Clock.Now()) {", "range map[string]int64{} {"}},
		test:  "TestAFailoverThatUndoesADelete/Invalidate$",
	},
	{
		name:  "Redis takes an older version",
		edits: []edit{{"cache/internal/remote/lua/fill.lua", "if theirs > ours then outcome = 3 end", ""}},
		test:  "TestVersionsNeverFall$",
	},
	{
		name:  "the local tier takes an older version",
		edits: []edit{{"cache/local.go", "c.version(last.Value) > version {", "c.version(last.Value) > version && false {"}},
		test:  "TestTheLocalTierTakesNoOlderVersion$",
	},
	{
		name:  "a merged read that keeps the lease of a caller that left",
		edits: []edit{{"cache/read.go", "			if a.reading.State != remote.StateGranted {\n", "			if true {\n"}},
		test:  "TestAReadThatTookALeaseGivesItBack$",
	},
	{
		name:  "a handler that holds up the bus",
		edits: []edit{{"invalidation/subscription.go", "if s.handler.Inline {", "if true {"}},
		test:  "TestC40", in: "./invalidation",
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
		name:  "a landed flight that answers until its fill has ended",
		edits: []edit{{"cache/load.go", "ans.end = now + int64(c.localTTL(c.policy.TTL, bus, a.withoutRedis()))", "ans.end, _ = now+int64(c.policy.TTL), bus"}},
		test:  "TestALandedFlightAnswersNobodyLater$",
	},
	{
		name:  "a batch that loses its leases",
		edits: []edit{{"cache/batch.go", "const maxBatch = 5_000\n", "const maxBatch = 5_000_000\n"}},
		test:  "TestALargeBatchKeepsWhatItLoads_Long$",
	},
	{
		name:  "a lock that anybody may release",
		edits: []edit{{"lock/lua/release.lua", "return {'taken', fence, 0, t}", ""}},
		test:  "TestC73", in: "./lock",
	},
	{
		name:  "a lease that counts from the answer",
		edits: []edit{{"lock/node.go", "	if err == nil {\n		err = command.Err()\n", "	a.sent = time.Now()\n	if err == nil {\n		err = command.Err()\n"}},
		test:  "TestTheTimeCountsFromTheCall$", in: "./lock",
	},
	{
		name:  "a fence that is only a counter",
		edits: []edit{{"lock/lua/acquire.lua", "fence = math.max(fence + 1, t)", "fence = fence + 1"}},
		test:  "TestS15", in: "./lock",
	},
	{
		name:  "a watchdog that creates the lock again",
		edits: []edit{{"lock/lua/renew.lua", "if not stored then return {'missing', 0, 0, t} end", "if not stored then redis.call('SET', KEYS[1], format(ARGV[1], 1, ARGV[2], 'held'), 'PX', ARGV[2]) return {'held', 0, 0, t} end"}},
		test:  "TestC80", in: "./lock",
	},
	{
		name:  "a late copy that takes a lock",
		edits: []edit{{"lock/lua/acquire.lua", "if sent > t or t - sent >= late or at >= sent then return {'late', fence, 0, t} end\n", ""}},
		test:  "TestALateCopyTakesNothing$", in: "./lock",
	},
	{
		name:  "a strict window that forgets too early",
		edits: []edit{{"ratelimit/limit.go", "strictTicks+1, l.Count", "strictTicks, l.Count"}},
		test:  "TestNoPeriodEver", in: "./ratelimit",
	},
	{
		name:  "a load that an epoch voids which it knows",
		edits: []edit{{"cache/flight.go", "	if f.Stamp.Local == before {\n		f.Stamp.Local = now\n	}\n", ""}},
		test:  "TestWhatWasInvalidatedIsLoadedOnce$",
	},
	{
		name:  "a tag that is not compared",
		edits: []edit{{"cache/internal/validity/tags.go", "return t.recent[hash] > number", "return false"}},
		test:  "TestInvalidateTagsDropsWhatHasThem$",
	},
	{
		name:  "a list of tags that is complete after a gap",
		edits: []edit{{"cache/internal/validity/tags_sync.go", "t.syncedGaps.Load() == t.gaps.Load()+1", "t.syncedGaps.Load() > 0"}},
		test:  "TestTagsAfterAGap$",
	},
	{
		name:  "join a load from before an invalidation of its tags",
		edits: []edit{{"cache/verify.go", "return a.tags != nil && a.tags.Valid()", "return true"}},
		test:  "TestALoadOvertakenByInvalidateTagsIsNotKept$",
	},
	{
		name:  "a load that carries the tags of its end",
		edits: []edit{{"cache/load.go", "c.encodeResult(a, ans, tagsBefore)", "c.encodeResult(a, ans, c.validity.TagStamp())"}},
		test:  "TestALoadOvertakenByInvalidateTagsIsNotKept$",
	},
	{
		name:  "tags that begin again where they were lost",
		edits: []edit{{"cache/internal/remote/lua/tags.lua", "floor = math.max(seen + 1, t)", "floor = 1"}},
		test:  "TestLostTags$",
	},
	{
		name:  "a refusal that is charged",
		edits: []edit{{"ratelimit/lua/batch.lua", "if passes and r.mode == '' then", "if r.mode == '' then"}},
		test:  "TestTheLimitsAreExact$", in: "./ratelimit",
	},
	{
		name:  "merge: decisions are merged behind a sharding proxy",
		edits: []edit{{"internal/coalesce/merge.go", "	if safe {", "	if safe || known {"}},
		test:  "TestMergedDecisions$", in: "./ratelimit",
	},
	{
		name:  "merge: one denied key fails the other decisions",
		edits: []edit{{"internal/rediscall/merge.go", " || Classify(err) == Denied", ""}},
		test:  "TestMergedDecisions_OneKeyFails", in: "./ratelimit",
	},
	{
		name:  "codec: the fast path reuses a block of strings",
		edits: []edit{{"internal/codec/fast.go", "s.block, s.expected, s.copied = nil,", "s.block, s.expected, s.copied = s.block[:0],"}},
		test:  "TestDecode_ValuesShareNoMemory", in: "./internal/codec",
	},
	{
		name:  "a feed that moves on before Redis has confirmed",
		edits: []edit{{"invalidation/feed/drops.go", "errors.Is(err, cache.ErrUnconfirmed) || ", ""}},
		test:  "TestABatchWaitsForRedis$", in: "./invalidation/feed",
	},
	{
		name:  "a change that is invalidated before others see it",
		edits: []edit{{"invalidation/pgfeed/invalidate.go", "r.awaitVisible(ctx, append(all.ids, more.ids...))", "r.awaitVisible(ctx, nil)"}},
		test:  "TestAChangeThatNobodySeesYet$", in: ".", by: "invalidation/pgfeed",
	},
	{
		name:  "a slot that is confirmed while a batch is under way",
		edits: []edit{{"invalidation/pgfeed/reader.go", "if !r.busy.Load() {", "if true {"}},
		test:  "TestAChangeThatNobodySeesYet$", in: ".", by: "invalidation/pgfeed",
	},
	{
		name:  "a slot whose reader does not look at what was followed before",
		edits: []edit{{"invalidation/pgfeed/follow.go", "len(late) > 0", "false"}},
		test:  "TestWhatIsNotKnownInvalidatesAll/the_publication_was_made_anew$", in: ".", by: "invalidation/pgfeed",
	},
	{
		name:  "a table that counts as followed while old transactions are open",
		edits: []edit{{"invalidation/pgfeed/follow.go", "oldest >= since", "oldest+since > 0"}},
		test:  "TestATransactionThatIsOpenWhileATableIsPublished$", in: ".", by: "invalidation/pgfeed",
	},
	{
		name:  "a stream that was trimmed and has no gap",
		edits: []edit{{"invalidation/streamfeed/lua/read.lua", "removed > group['entries-read'] or ", ""}},
		test:  "TestWhatIsAGap$", in: "./invalidation/streamfeed",
	},
	{
		name:  "an error of Redis that is a miss",
		edits: []edit{{"cache/internal/remote/read.go", "		*out = Lookup{}\n		r.failed(err", "		*out = Lookup{State: StateMiss, Empty: true}\n		r.failed(err"}},
		test:  "TestRule6",
	},
	{
		name:  "loads without a bound",
		edits: []edit{{"cache/internal/loadlimit/limiter.go", "	if l.TryAcquire() {", "	if true {\n		return false, nil\n	} else if false {"}},
		test:  "TestRule8_LoadsAreBoundedAndWaitInOrder$",
	},
	{
		name:  "a local tier that keeps longer than Redis",
		edits: []edit{{"cache/local.go", "	ttl = c.localTTL(ttl, bus, f.withoutRedis)\n", "	ttl = c.localTTL(c.policy.TTL, bus, f.withoutRedis)\n"}},
		test:  "TestRule9",
	},
	{
		name:  "a load that leaves its place before it has ended",
		edits: []edit{{"cache/load.go", "		if leave != nil {\n			defer leave()\n		}\n", "		if leave != nil {\n			leave()\n		}\n"}},
		test:  "TestRule12_SlotIsHeldUntilTheLoaderReturns$",
	},
	{
		name:  "a holder that learns of its end after the next one has begun",
		edits: []edit{{"lock/lease.go", "return p.ttl - p.ttl/100 - 2*time.Millisecond", "return p.ttl + 200*time.Millisecond"}},
		test:  "TestS3_C78", in: "./lock",
	},
	{
		name:  "a call of the limiter that is charged again",
		edits: []edit{{"ratelimit/limiter.go", "allowLua+batchLua)", "allowLua+batchLua).Repeatable()"}},
		test:  "TestT14", in: "./ratelimit",
	},
	{
		name:  "one key that Redis refuses, and none of its batch is deleted",
		edits: []edit{{"cache/internal/remote/remove.go", "if len(commands) < len(physical) && ", "if false && "}},
		test:  "TestARefusedKeyLeavesTheOthers$",
	},
	{
		name:  "tags of old entries are not looked up",
		edits: []edit{{"cache/internal/validity/tags_sync.go", "t.apply(&found)", "_ = found"}},
		test:  "TestCombinations/tag",
	},
	{
		name:  "unverifiable tags count as valid",
		edits: []edit{{"cache/verify.go", "verdict = validity.Unknown", ""}},
		test:  "TestTags_NoStaleValueWhileTagNodeIsDown$",
	},
	{
		name:  "lock history: a release that finds another holder does not reject its acquire",
		edits: []edit{{"lock/lua/release.lua", "rejectInTransit(t, ARGV[1]) --", "--"}, {"lock/lua/acquire.lua", "rejectInTransit(t) --", "--"}},
		test:  "TestHistory_Long/single", in: "./lock", flags: longHistory,
	},
	{
		name:  "Flight leaks an unconfirmed lock",
		edits: []edit{{"lock/flight.go", "if errors.Is(err, ErrUnknown) {", "if false {"}},
		test:  "TestFlightReleasesLockAfterAcquireTimeout$", in: "./lock",
	},
	{
		name:  "lock history: Free removes any holder",
		edits: []edit{{"lock/lua/free.lua", "if owner and not", "if false and not"}},
		test:  "TestHistory_Long/single", in: "./lock", flags: longHistory,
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
		edits: []edit{{"cache/internal/remote/lua/delete.lua", "if not (cutoff and writtenAfter(header(key), cutoff)) then", "if true then"}},
		test:  "TestReplay_SparesValues",
	},
	{
		name:  "only copy: a replay spares earlier values",
		edits: []edit{{"cache/internal/remote/lua/prelude.lua", " and read64(head, 9) > time", ""}},
		test:  "TestReplay_RemovesValues",
	},
	{
		name:  "only copy: a late fill undoes an invalidation",
		edits: []edit{{"cache/internal/remote/lua/fill_timed.lua", "if head and read64(head, 9) > began then return refuse(0) end", ""}},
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
		test:  "TestBusDown_LateRead",
	},
	{
		name:  "nested: waits between loads are not recorded",
		edits: []edit{{"cache/deadlock.go", "\t\tl.waitsFor[other]++\n", ""}},
		test:  "TestNested_FetchClosures",
	},
}

var longHistory = []string{"-chaos.rounds=1000"}
