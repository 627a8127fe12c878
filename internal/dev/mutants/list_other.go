package main

// otherMutants are bugs in locks, rate limits, feeds and shared packages.
var otherMutants = []mutant{
	{
		name:  "a slow handler blocks the bus",
		edits: []edit{{"invalidation/subscription.go", "if s.handler.Inline {", "if true {"}},
		test:  "TestHandler_BlockingDoesNotDelayOthers$", in: "./invalidation",
	},
	{
		name:  "any client may release a lock",
		edits: []edit{{"lock/lua/release.lua", "return {'taken', fence, 0, t}", ""}},
		test:  "TestRelease_AfterExpirySparesNextOwner$", in: "./lock",
	},
	{
		name:  "a lock's lease is timed from the reply",
		edits: []edit{{"lock/node.go", "	if err == nil {\n		err = command.Err()\n", "	a.sent = time.Now()\n	if err == nil {\n		err = command.Err()\n"}},
		test:  "TestLease_ValidityCountsFromRequest$", in: "./lock",
	},
	{
		name:  "fences ignore the server's clock",
		edits: []edit{{"lock/lua/acquire.lua", "fence = math.max(fence + 1, t)", "fence = fence + 1"}},
		test:  "TestFence_IncreasesAfterDataLoss$", in: "./lock",
	},
	{
		name:  "a renewal recreates a missing lock",
		edits: []edit{{"lock/lua/renew.lua", "if not stored then return {'missing', 0, 0, t} end", "if not stored then redis.call('SET', KEYS[1], format(ARGV[1], 1, ARGV[2], 'held'), 'PX', ARGV[2]) return {'held', 0, 0, t} end"}},
		test:  "TestRenewal_NeverRecreatesLock$", in: "./lock",
	},
	{
		name:  "a delayed duplicate acquires a lock",
		edits: []edit{{"lock/lua/acquire.lua", "if sent > t or t - sent >= late or at >= sent then return {'late', fence, 0, t} end\n", ""}},
		test:  "TestAcquire_DelayedDuplicateTakesNoLock$", in: "./lock",
	},
	{
		name:  "a strict window expires requests early",
		edits: []edit{{"ratelimit/limit.go", "b.u = strictTicks + 1", "b.u = strictTicks"}},
		test:  "TestStrict_NoIntervalExceedsLimit_Long$", in: "./ratelimit",
	},
	{
		name:  "a denied call is charged",
		edits: []edit{{"ratelimit/lua/batch.lua", "if passes and r.mode == '' then", "if r.mode == '' then"}},
		test:  "TestLimit_MatchesModel_Long$", in: "./ratelimit",
	},
	{
		name:  "plan: a bucket carries over requests of any age",
		edits: []edit{{"ratelimit/lua/bucket.lua", "e.capacity - refill", "e.capacity"}},
		test:  "TestChangingPeriod_UpgradeEndsTheLockout$", in: "./ratelimit",
	},
	{
		name:  "plan: a drained version is carried over again",
		edits: []edit{{"ratelimit/lua/state.lua", "needed = needed or other.debt > 0", "needed = needed or false and other.debt > 0"}},
		test:  "TestChangingPeriod_BothVersionsInUse$", in: "./ratelimit",
	},
	{
		name:  "plan: Peek stores a version",
		edits: []edit{{"ratelimit/lua/lookup.lua", "request.mode ~= MODE_PEEK", "true"}},
		test:  "TestPeek_AtAnotherPlanKeepsAnOverdraft$", in: "./ratelimit",
	},
	{
		name:  "plan: a window forgets its deadline",
		edits: []edit{{"ratelimit/lua/lookup.lua", "holdFrom(carried, old)", "nil"}},
		test:  "TestDeadline_AdmitsTheCountInEachTerm$", in: "./ratelimit",
	},
	{
		name:  "plan: yesterday's version is used without a hold",
		edits: []edit{{"ratelimit/lua/deadline.lua", "if not isIdle then", "if true then"}},
		test:  "TestDeadline_SamePeriodAsYesterday$", in: "./ratelimit",
	},
	{
		name:  "plan: a full window displaces a later one in memory",
		edits: []edit{{"ratelimit/versions.go", "u.seen = u.at", "u.seen = now"}},
		test:  "TestChangingPeriod_MemoryMatchesRedis_Long$", in: "./ratelimit",
	},
	{
		name:  "codec: a marshal method may replace invalid UTF-8",
		edits: []edit{{"internal/codec/loss.go", "return !normalized || !utf8.ValidString(before.String())", "return !normalized"}},
		test:  "TestCompare_TellsReplacedTextFromTheReplacementCharacter$", in: "./internal/codec",
	},
	{
		name:  "values: a changed one is stored in Redis",
		edits: []edit{{"cache/internal/engine/entry/convert.go", "if err == nil && len(changes.All) == 0 {", "if err == nil && len(changes.Lost) == 0 {"}},
		test:  "TestValues_GeneratedTypesEqualTheLoadersValue$", in: "./cache/internal/suite/data",
	},
	{
		name:  "values: a copy shares the values of a map",
		edits: []edit{{"internal/deepcopy/deepcopy.go", "c.deepen(p.elem(), value.UnsafePointer())", "nil"}},
		test:  "TestValues_GeneratedTypesEqualTheLoadersValue$", in: "./cache/internal/suite/data",
	},
	{
		name:  "values: callers share one that cannot be copied",
		edits: []edit{{"cache/internal/engine/reading/filler.go", "a.Exclusive = fl.isExclusive(f, a)", "_ = fl.isExclusive(f, a)"}},
		test:  "TestCopies_ValueWithALock$", in: "./cache/internal/suite/data",
	},
	{
		name:  "values: a load replaces the entry of another structure",
		edits: []edit{{"cache/internal/store/redis_judge.go", "if r.IsCompanion() {", "if true {"}},
		test:  "TestTypes_ReleasesWithOtherFieldsKeepTheirOwnEntries$", in: "./cache/internal/suite/data",
	},
	{
		name:  "values: a placeholder confirms a value from before an invalidation",
		edits: []edit{{"cache/internal/engine/reading/lookup.go", "row == nil || row.Digest != entry.PlaceholderDigest(f.Origin(), row)", "row == nil || fi.Kind.Placeholders && row.Digest != entry.PlaceholderDigest(f.Origin(), row)"}},
		test:  "TestValues_ConsistentReadVerifiesALocalValue$", in: "./cache/internal/suite/data",
	},
	{
		name:  "a feed advances before Redis confirms",
		edits: []edit{{"invalidation/feed/drops.go", "errors.Is(err, cache.ErrUnconfirmed) || ", ""}},
		test:  "TestBatch_WaitsForRedis$", in: "./invalidation/feed",
	},
	{
		name:  "a failed write deletes a feed's checkpoint",
		edits: []edit{{"invalidation/feed/checkpoint_store.go", "transport.Classify(err) != transport.OOM && ", "false && transport.Classify(err) != transport.OOM && "}},
		test:  "TestCheckpoint_SurvivesFailedWrite$", in: "./invalidation/feed",
	},
	{
		name:  "an unreadable checkpoint counts as missing",
		edits: []edit{{"invalidation/feed/checkpoint_store.go", "s.cache.Get(ctx, key)", "s.cache.GetCached(ctx, key)"}},
		test:  "TestCheckpoint_UnavailableIsNotMissing$", in: "./invalidation/feed",
	},
	{
		name:  "a change is invalidated before it is visible",
		edits: []edit{{"invalidation/feed/queue.go", "q.awaitVisible(ctx, more.ids)", "q.awaitVisible(ctx, nil)"}},
		test:  "TestRun_WaitsUntilCommitIsVisible$", in: ".", module: "invalidation/pgfeed",
	},
	{
		name:  "a slot advances while a batch is in progress",
		edits: []edit{{"invalidation/feed/queue.go", "if !q.busy.Load() {", "if true {"}},
		test:  "TestRun_WaitsUntilCommitIsVisible$", in: ".", module: "invalidation/pgfeed",
	},
	{
		name:  "a slot's checkpoints are ignored",
		edits: []edit{{"invalidation/pgfeed/follow.go", "len(late) > 0", "false"}},
		test:  "TestGap_UnreadableChangesInvalidateAll/the_publication_was_recreated$", in: ".", module: "invalidation/pgfeed",
	},
	{
		name:  "a table counts as followed while old transactions are open",
		edits: []edit{{"invalidation/pgfeed/follow.go", "oldest >= since", "oldest+since > 0"}},
		test:  "TestSetup_CoversTransactionOpenDuringPublish$", in: ".", module: "invalidation/pgfeed",
	},
	{
		name:  "a feed overlooks crash recovery",
		edits: []edit{{"invalidation/pgfeed/server.go", "return reset == r.reset", "return reset != \"\""}},
		test:  "TestCrash_OfOneBackendCountsAsRestart$", in: ".", module: "invalidation/pgfeed",
	},
	{
		name:  "a feed trusts tags from an unknown old value",
		edits: []edit{{"invalidation/feed/evaluate.go", "err != nil || len(old) == 0 || !oldReads.reliable", "oldReads == nil"}},
		test:  "TestTags_UnknownOldValue$", in: "./invalidation/feed",
	},
	{
		name:  "a feed trusts every snapshot position of MariaDB",
		edits: []edit{{"invalidation/mysqlfeed/visible.go", "if endsTransaction {", "if true {"}},
		test:  "TestCommit_IsInvalidatedOnceVisible_Long$", in: ".", module: "invalidation/mysqlfeed",
	},
	{
		name:  "a feed resumes in a binary log that was reset",
		edits: []edit{{"invalidation/mysqlfeed/reader.go", "r.from.created != 0 && r.from.created != r.created", "false"}},
		test:  "TestGap_ResetLogOfTheSameLength_Long$", in: ".", module: "invalidation/mysqlfeed",
	},
	{
		name:  "a standby without Redis keeps serving",
		edits: []edit{{"invalidation/pgfeed/source.go", "s.to.Suspend()", ""}},
		test:  "TestOpenLocal_ServesNothingWhileAnotherProcessReads$", in: ".", module: "invalidation/pgfeed",
	},
	{
		name:  "a feed takes the identity of partitions from their root",
		edits: []edit{{"invalidation/pgfeed/relation.go", "if !rel.partitioned {", "if true {"}},
		test:  "TestPartition_IdentityAtTheTimeOfTheChangeCounts/delete", in: ".", module: "invalidation/pgfeed",
	},
	{
		name:  "a feed decodes columns of unknown types",
		edits: []edit{{"invalidation/mysqlfeed/value.go", "!slices.Contains(decodedTypes, kind)", "false"}},
		test:  "TestUnknownTypes_InvalidateTheTable_Long$", in: ".", module: "invalidation/mysqlfeed",
	},
	{
		name:  "a feed repeats a refused login",
		edits: []edit{{"invalidation/mysqlfeed/connect.go", "c.logins.Check(credentialsOf(config))", "nil"}},
		test:  "TestProbe_DoesNotLockTheAccountAfterARotation_Long$", in: ".", module: "invalidation/mysqlfeed",
	},
	{
		name:  "a feed trusts Debezium's fillers in an update",
		edits: []edit{{"invalidation/kafkafeed/identity.go", "if looksWhole {", "if true {"}},
		test:  "TestDecoder_InvalidatesTheEntriesOfRecordedEvents$", in: ".", module: "invalidation/kafkafeed",
	},
	{
		name:  "a feed skips a gap in Kafka without invalidating",
		edits: []edit{{"invalidation/kafkafeed/gaps.go", "batch.All(\"the group is new, or records are lost or unreadable: \" + cause.Error())", "_ = cause"}},
		test:  "TestGap_InvalidatesOnceAndContinues$", in: ".", module: "invalidation/kafkafeed",
	},
	{
		name:  "a feed ignores the input of a generated column",
		edits: []edit{{"invalidation/feed/options.go", "ignore = c.ignore", "_ = c"}},
		test:  "TestIgnore_CountsTheInputsOfGeneratedColumns$", in: ".", module: "invalidation/pgfeed",
	},
	{
		name:  "a feed invalidates one spelling of a key",
		edits: []edit{{"invalidation/feed/evaluate.go", "return k, row.checkSpelling(reads.names, inexact, k)", "return k, nil"}},
		test:  "TestKeys_NoSpellingStaysStale$", in: ".", module: "invalidation/pgfeed",
	},
	{
		name:  "reads use the client-side cache of go-redis",
		edits: []edit{{"internal/transport/command.go", "NoRetry() bool { return true }", "NoRetry() bool { return false }"}},
		test:  "TestClientSideCache_DoesNotDelayALogout$", in: "./cache/internal/suite/read",
	},
	{
		name:  "one charge covers every request of a batch",
		edits: []edit{{"ratelimit/httplimit/charge.go", "cost.Swap(0)", "cost.Load()"}},
		test:  "TestNested_ChargesEachRequestOfABatch$", in: "./ratelimit/httplimit",
	},
	{
		name:  "a limit in memory charges only its current version",
		edits: []edit{{"ratelimit/charges.go", "u.chargeUpTo(u.capacity(), costs[i], now)", "continue"}},
		test:  "TestNewLocal_ChangesLimitsLikeRedis_Long$", in: "./ratelimit",
	},
	{
		name:  "a trimmed stream reports no gap",
		edits: []edit{{"invalidation/streamfeed/lua/read.lua", "removed > group['entries-read'] or ", ""}},
		test:  "TestGap_InvalidatesAll$", in: "./invalidation/streamfeed",
	},
	{
		name:  "a lock's holder outlives its lease",
		edits: []edit{{"lock/lease.go", "return p.ttl - p.ttl/100 - 2*time.Millisecond", "return p.ttl + 200*time.Millisecond"}},
		test:  "TestLease_EndsBeforeNextOwnerAcquires$", in: "./lock",
	},
	{
		name:  "a resent limiter call is charged twice",
		edits: []edit{{"ratelimit/script.go", "allowSource())", "allowSource()).Repeatable()"}},
		test:  "TestOutage_LostReplyIsChargedOnce$", in: "./ratelimit",
	},
	{
		name:  "lock history: a release that finds another holder does not reject its acquire",
		edits: []edit{{"lock/lua/release.lua", "rejectInTransit(t, caller) --", "--"}, {"lock/lua/acquire.lua", "rejectInTransit(t) --", "--"}},
		test:  "TestHistory_MeetsGuarantees_Long/single", in: "./lock", flags: longHistory,
	},
	{
		name:  "Flight leaks an unconfirmed lock",
		edits: []edit{{"lock/flight.go", "if errors.Is(err, ErrUnknown) {", "if false {"}},
		test:  "TestFlight_ReleasesLockAfterAcquireTimeout$", in: "./lock",
	},
	{
		name:  "lock history: Free removes any holder",
		edits: []edit{{"lock/lua/free.lua", "if owner and not", "if false and not"}},
		test:  "TestHistory_MeetsGuarantees_Long/single", in: "./lock", flags: longHistory,
	},
}

var longHistory = []string{"-chaos.rounds=1000"}
