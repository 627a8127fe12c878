package main

// tablesMutants are bugs in wrapped functions, and in the parts of feeds that they rely on.
var tablesMutants = []mutant{
	{
		name:  "tables: a request does not fetch new invalidations",
		edits: []edit{{"cache/tables/middleware.go", "t.refresh()", ""}},
		test:  "TestMiddleware_DoesNotDependOnTheMessage", in: "./cache/tables",
	},
	{
		name:  "tables: a request does not notice that writes are paused",
		edits: []edit{{"cache/internal/store/redis_tags_peek.go", `"zadd", g.key, "xx", "incr", 0, floorMember`, `"zscore", g.key, floorMember`}},
		test:  "TestMiddleware_CallsTheOriginalsWhileRedisPausesWrites", in: "./cache/tables",
	},
	{
		name:  "tables: a request accepts a truncated list of invalidations",
		edits: []edit{{"cache/internal/store/redis_tags_peek.go", "if !complete ||", "if !complete && false ||"}},
		test:  "TestPeek_AgreesWithSinceOrIsNotSettled", in: "./cache/internal/store",
	},
	{
		name:  "tables: a large response does not wait",
		edits: []edit{{"cache/tables/middleware.go", "w.BeforeSend()\n", "w.released = true\n_, _ = w.ResponseWriter.Write(w.body)\nw.body = nil\n"}},
		test:  "TestMiddleware_SendsNothingBeforeTheWritesAreVisible", in: "./cache/tables",
	},
	{
		name:  "tables: a failed wait is not passed on",
		edits: []edit{{"cache/tables/sync.go", "InvalidateTags(context.Background(), tokenTag)", "InvalidateTags(context.Background())"}},
		test:  "TestSync_MakesAllInstancesCallThroughIfTheFeedDoesNotAnswer", in: "./cache/tables",
	},
	{
		name:  "tables: caching resumes before the feed has caught up",
		edits: []edit{{"cache/tables/trust.go", "if t.waits {", "if false {"}},
		test:  "TestSync_MakesAllInstancesCallThroughIfTheFeedDoesNotAnswer", in: "./cache/tables",
	},
	{
		name:  "tables: caching resumes before other writers have retried",
		edits: []edit{{"cache/tables/trust.go", "if t.justReconnected() {", "if false {"}},
		test:  "TestOutage_WithoutAFeedWaitsForRepeatedInvalidations", in: "./cache/tables",
	},
	{
		name:  "tables: callers share a value",
		edits: []edit{{"cache/tables/entry.go", "f.copier.Copy(entry)", "entry.Value"}},
		test:  "TestWrap_EachCallerGetsAnExactPrivateCopy", in: "./cache/tables",
	},
	{
		name:  "tables: a result without a key is cached",
		edits: []edit{{"cache/tables/selection.go", "d.coversInserts() || read.nonZero", "true"}},
		test:  "TestWrap_PassesOnWhatIsNotCached", in: "./cache/tables",
	},
	{
		name:  "tables: the cache keeps the arguments of its caller",
		edits: []edit{{"cache/tables/identify.go", "copyAll(values)", "values"}},
		test:  "TestWrap_SharesAResultOnlyBetweenEqualArgumentsAndIgnoresLaterChanges", in: "./cache/tables",
	},
	{
		name:  "tables: a filter without a key depends on no row",
		edits: []edit{{"cache/tables/selection.go", "everyRow: true}", "}"}},
		test:  "TestField_DependsOnTheFieldsThatAreSetOrOnTheWholeTable", in: "./cache/tables",
	},
	{
		name:  "tables: a filter without a key misses the rows with NULL",
		edits: []edit{{"cache/tables/selection.go", "f.tableRules[index], keys{}", "f.rules[index], keys{unknown: true}"}},
		test:  "TestKey_ThatIsNotSetCoversRowsWithNull", in: "./cache/tables",
	},
	{
		name:  "tables: a call that modifies its arguments is cached",
		edits: []edit{{"cache/tables/entry.go", "!f.areUnchanged(passed, key)", "false"}},
		test:  "TestWrap_DoesNotCacheACallThatModifiesItsArguments", in: "./cache/tables",
	},
	{
		name:  "tables: a load uses a handle after its caller has left",
		edits: []edit{{"cache/tables/invoke.go", "defer lent.end()", ""}},
		test:  "TestCacheKey_ALoadNeverUsesTheHandleOfACallerThatHasLeft", in: "./cache/tables",
	},
	{
		name:  "tables: a function is repeated without its tenant",
		edits: []edit{{"cache/tables/verify.go", "return a.f.canRepeat(*key.(*call))", "return true"}},
		test:  "TestCacheKey_KeepsTenantsApartAlsoInAudits", in: "./cache/tables",
	},
	{
		name:  "tables: an outer function ignores the tenant of an inner one",
		edits: []edit{{"cache/tables/nested.go", "slices.ContainsFunc(called.contextKeys, f.lacksContextKey)", "false"}},
		test:  "TestCacheKey_OfAnInnerFunctionAppliesToTheOuterOne", in: "./cache/tables",
	},
	{
		name:  "tables: a row that was not found is cached",
		edits: []edit{{"cache/tables/results.go", "(notFound || ", "(notFound && false || "}},
		test:  "TestWrap_DoesNotCacheARowThatWasNotFoundUnlessAKeyCoversIt", in: "./cache/tables",
	},
	{
		name:  "tables: Write does not wait for the feed",
		edits: []edit{{"cache/tables/requests.go", "defer func() { _ = s.Sync(context.Background()) }()", ""}},
		test:  "TestWrite_IsVisibleWhateverItsOutcome", in: "./cache/tables",
	},
	{
		name:  "tables: a goroutine of a loader gets cached results",
		edits: []edit{{"cache/internal/engine/loading/runner.go", "return caller.Loader", "return caller.Reader"}},
		test:  "TestWrap_LoadersAndUpdatesCallTheOriginal", in: "./cache/tables",
	},
	{
		name:  "tables: a caller without a scope gets cached results",
		edits: []edit{{"cache/internal/engine/loading/readers.go", "roles.Has(caller.Reader|caller.Tracker) && ", ""}},
		test:  "TestWrap_ACallerThatIsNotAReaderLosesNoUpdate", in: "./cache/tables",
	},
	{
		name:  "tables: a reader outlives its request",
		edits: []edit{{"cache/internal/caller/caller.go", "s.ended.Load() || ", ""}},
		test:  "TestWrap_ACallerThatIsNotAReaderLosesNoUpdate", in: "./cache/tables",
	},
	{
		name:  "tables: a Write reads with the context of the reader around it",
		edits: []edit{{"cache/internal/caller/caller.go", " || s.writers.Load() > 0", ""}},
		test:  "TestWrap_ACallerThatIsNotAReaderLosesNoUpdate", in: "./cache/tables",
	},
	{
		name:  "tables: a wrong function stays cached",
		edits: []edit{{"cache/tables/invoke.go", " && !f.audits.suspendsCaching()", ""}},
		test:  "TestAudit_StopsCachingOnlyIfTheDeclarationsMustBeWrong", in: "./cache/tables",
	},
	{
		name:  "tables: a loader without its mark counts as the reader whose context it has",
		edits: []edit{{"cache/internal/caller/caller.go", "if mayHaveLostMark {", "if false && mayHaveLostMark {"}},
		test:  "TestRead_DoesNotServeALoaderThatHasItsContextAndOtherLabels", in: "./cache/tables",
	},
	{
		name:  "tables: the order of an aggregate stops the caching",
		edits: []edit{{"cache/tables/audit.go", "loaded, unordered)", "loaded, exact)"}},
		test:  "TestAudit_AnotherOrderInAnAggregateNeverStopsTheCaching", in: "./cache/tables",
	},
	{
		name:  "context: a process takes one key for another",
		edits: []edit{{"cache/internal/lookups/sets.go", "Uint64(hash[:]) + ", "Uint64(hash[:])%64 + "}},
		test:  "TestPrivate_ANewProcessDoesNotTakeOneKeyForAnother", in: "./cache/internal/suite/read",
	},
	{
		name:  "tables: a late feed stops the caching",
		edits: []edit{{"cache/tables/audit.go", "t != nil && t.waits && ", "t != nil && "}},
		test:  "TestAudit_StopsCachingOnlyIfTheDeclarationsMustBeWrong", in: "./cache/tables",
	},
	{
		name:  "context: a private result is stored",
		edits: []edit{{"cache/internal/engine/reading/fill.go", "if private || ", "if private && false || "}},
		test:  "TestPrivate_EachCallerGetsWhatItWouldLoad", in: "./cache/internal/suite/read",
	},
	{
		name:  "context: a private result is shared",
		edits: []edit{{"cache/internal/engine/reading/round.go", "private := fromOther && a.Why == base.WhyPrivate", "private := false"}},
		test:  "TestPrivate_EachCallerGetsWhatItWouldLoad", in: "./cache/internal/suite/read",
	},
	{
		name:  "context: a caller joins a load without its value",
		edits: []edit{{"cache/internal/engine/reading/read.go", "\tr.replaceUnsuitable(ctx, p, ops)\n", ""}},
		test:  "TestPrivate_EachCallerGetsWhatItWouldLoad", in: "./cache/internal/suite/read",
	},
	{
		name:  "context: an entry does not store its lookups",
		edits: []edit{{"cache/internal/store/redis_fill.go", "uint64(fill.Lookups)", "0"}},
		test:  "TestPrivate_EachCallerGetsWhatItWouldLoad", in: "./cache/internal/suite/read",
	},
	{
		name:  "tables: audits take the first key of a burst",
		edits: []edit{{"cache/tables/schedule.go", "s.random.IntN(s.missed+1) == 0", "true"}},
		test:  "TestAudit_ReachesTheLaterKeysOfABurst", in: "./cache/tables",
	},
	{
		name:  "tables: an untracked cache reads a tracked entry",
		edits: []edit{{"cache/tables/wrap.go", "f.engine.FollowsFeed.Store(true)", ""}},
		test:  "TestWrap_AnUntrackedCacheBypassesATrackedOneAboveAFunction", in: "./cache/tables",
	},
	{
		name:  "tables: a job reads a tracked entry",
		edits: []edit{{"cache/internal/engine/reading/private.go", "return !reader", "return !reader && caller.Of(ctx).Roles() != 0"}},
		test:  "TestWrap_ACallerThatIsNotAReaderLosesNoUpdate", in: "./cache/tables",
	},
	{
		name:  "context: the first batch uses a transaction concurrently",
		edits: []edit{{"cache/internal/engine/loading/turn.go", "make(chan struct{}, 1)", "make(chan struct{}, maxEach)"}},
		test:  "TestPrivate_ABatchUsesATransactionInTurn", in: "./cache/internal/suite/read",
	},
	{
		name:  "context: the parts of a batch use a transaction concurrently",
		edits: []edit{{"cache/internal/engine/loading/runner.go", "scope.group.transaction.run(", "new(turn).run("}},
		test:  "TestPrivate_ThePartsOfABatchUseATransactionInTurn", in: "./cache/internal/suite/read",
	},
	{
		name:  "context: the call with the transaction waits for another",
		edits: []edit{{"cache/internal/engine/loading/deadlock.go", "if s.foundTx.Load() {", "if false {"}},
		test:  "TestPrivate_ACallWithTheTransactionDoesNotWaitForOneThatNeedsIt", in: "./cache/internal/suite/read",
	},
	{
		name:  "tables: a read whose caller changes its role has no result",
		edits: []edit{{"cache/internal/engine/read.go", "if bypasses {", "if bypasses && e.Reader.MustBypass(ctx) {"}},
		test:  "TestRead_ATrackedCacheAnswersWhileItsReaderWrites", in: "./cache/tables",
	},
	{
		name:  "context: a failed load does not show its transaction",
		edits: []edit{{"cache/internal/lookups/log.go", "ks.expect(k)", ""}},
		test:  "TestPrivate_ALoadThatTimesOutShowsTheKeyOfItsTransaction", in: "./cache/internal/suite/read",
	},
	{
		name:  "tables: a key is trusted before its column is known",
		edits: []edit{{"cache/tables/rule.go", " || r.awaitsCatalog()", ""}},
		test:  "TestAllowStale_DependsOnTheWholeTableUntilTheColumnIsKnown", in: "./cache/tables",
	},
	{
		name:  "tables: a tracked entry is stored without its dependency",
		edits: []edit{{"cache/tables/tracked.go", "loading.RecorderOf(ctx).RecordUncached()", ""}},
		test:  "TestWrap_ALoaderThatTracksDependenciesIsInvalidatedByTheFeed", in: "./cache/tables",
	},
	{
		name:  "tables: a result lacks the tags of its inner calls",
		edits: []edit{{"cache/tables/entry.go", "entry.Tags = tags", "_ = tags"}},
		test:  "TestWrap_AResultDependsOnTheRowsOfItsInnerCalls", in: "./cache/tables",
	},
	{
		name:  "tables: an audit does not wait for the feed",
		edits: []edit{{"cache/tables/audit.go", "!t.waits || t.awaitFeed(ctx) == nil", "true"}},
		test:  "TestAudit_WaitsForTheFeedBeforeItReports", in: "./cache/tables",
	},
	{
		name:  "tables: a doubt waits for the next poll",
		edits: []edit{{"cache/tables/trust.go", "case <-t.doubted:\n", ""}},
		test:  "TestOutage_OfOneInstanceLeavesTheOthersCaching", in: "./cache/tables",
	},
	{
		name:  "tables: all databases have one origin",
		edits: []edit{{"invalidation/feed/sync.go", "f.setOrigin(w.end.Log)", `f.setOrigin("")`}},
		test:  "TestShared_SetsWithDifferentFeedsShareNoEntry", in: "./cache/tables",
	},
	{
		name:  "tables: a whole table keeps the results for its rows",
		edits: []edit{{"cache/tables/rule.go", "r.tagsOfChange(keys{unknown: true})", "r.tagsOfChange(keys{})"}},
		test:  "TestFeed_InvalidatesOnlyTheDeclarationsOfATable", in: "./cache/tables",
	},
	{
		name:  "tables: a rule is skipped although its key has changed",
		edits: []edit{{"invalidation/feed/options.go", "slices.ContainsFunc(read, mayDiffer)", "slices.ContainsFunc(read[:0], mayDiffer)"}},
		test:  "TestUpdate_ConcernsOnlyRulesWhoseColumnsMayHaveChanged", in: "./invalidation/feed",
	},
	{
		name:  "tables: Sync accepts a reader with other rules",
		edits: []edit{{"invalidation/feed/messages.go", " && m.coveredBy(keys[headerKeys:])", ""}},
		test:  "TestSync_IgnoresAReaderThatLacksARule", in: "./invalidation/feed",
	},
	{
		name:  "tables: a position waits for the next keepalive",
		edits: []edit{{"invalidation/feed/queue.go", "q.Advance(0)", ""}},
		test:  "TestQueue_ConfirmsAPositionThatArrivesWhileItIsBusy", in: "./invalidation/feed",
	},
}
