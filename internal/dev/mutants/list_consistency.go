package main

// consistencyMutants are bugs in dependencies, in the repair after a failover, and in the contexts of locks and jobs.
// Those that name no test must be found by the simulation.
var consistencyMutants = []mutant{
	{
		name:  "a lagging local row confirms a page",
		edits: []edit{{"cache/internal/engine/tracking/list.go", " || row.Lagging", ""}},
		test:  "TestNested_LaggingRowConfirmsAnOlderPageOnlyDuringTheLag",
	},
	{
		name:  "a lagging row confirms a stale page for RetryAfter",
		edits: []edit{{"cache/internal/engine/reading/stale.go", " || value.LagLimit != 0", ""}},
		test:  "TestNested_LaggingRowConfirmsAnOlderPageOnlyDuringTheLag",
	},
	{
		name:  "a page that a lagging row confirmed is kept as stale",
		edits: []edit{{"cache/internal/engine/reading/lookup.go", "life.StaleEnd = 0", ""}},
		test:  "TestNested_LaggingRowConfirmsAnOlderPageOnlyDuringTheLag",
	},
	{
		name:  "a verified page forgets the lag of its rows",
		edits: []edit{{"cache/internal/engine/reading/lookup.go", "LagLimit:    inner.LagLimit,", ""}},
		test:  "TestNested_LaggingRowConfirmsAnOlderPageOnlyDuringTheLag",
	},
	{
		name:  "dependencies: an entry from Redis is not verified",
		edits: []edit{{"cache/internal/engine/tracking/verification.go", "if !c.matches(digest, origin) {", "if !c.matches(digest, origin) && false {"}},
	},
	{
		name:  "dependencies: a local copy is not verified",
		edits: []edit{{"cache/internal/engine/tracking/list.go", "if l.checked.Load() == changes {", "if changes != 0 {"}},
	},
	{
		name:  "dependencies: indirect ones are not recorded",
		edits: []edit{{"cache/internal/engine/tracking/record.go", "r.inheritLocked(ListOf(read.Row.Tags))", ""}},
	},
	{
		name:  "dependencies: the tags of an inner entry are ignored",
		edits: []edit{{"cache/internal/engine/tracking/verification.go", "verdict = v.checkTags(c)", ""}},
	},
	{
		name:  "dependencies: a consistent read accepts local copies",
		edits: []edit{{"cache/internal/engine/tracking/verification.go", "if v.Consistent || ", "if "}},
		test:  "TestDependencies_ConsistentReadVerifiesInRedis$",
	},
	{
		name:  "dependencies: a caller shares a load whose row was invalidated",
		edits: []edit{{"cache/internal/engine/reading/sharing.go", "a.ticket <= arrived.ticket", "false"}},
		test:  "TestDependencies_CallerDoesNotShareALoadWhoseRowWasInvalidated$",
	},
	{
		name:  "dependencies: a copy outlives its inner entry",
		edits: []edit{{"cache/internal/engine/tiers/copies.go", "inner one does\n\t\texpires = max(life.From, min(expires, inner.Until()))", "inner one does"}},
		test:  "TestDependencies_OuterEntryEndsWithTheInnerOne$",
	},
	{
		name:  "dependencies: a digest omits the entry's list",
		edits: []edit{{"cache/internal/depend/depend.go", `if list != "" {`, "if false {"}},
		test:  "TestDependencies_InnerEntryWithNewDependenciesIsAChange$",
	},
	{
		name:  "dependencies: an index lookup ignores the row's origin",
		edits: []edit{{"cache/index_lookup.go", "ObserveByOrigin(", "Observe("}},
		test:  "TestDependencies_IndexLookupFollowsAnyInvalidationOfItsRow$",
	},
	{
		name:  "dependencies: a value with an untrackable read is stored",
		edits: []edit{{"cache/internal/engine/tracking/record.go", "\t\tr.problem = problem\n", "\t\treturn problem == nil\n"}},
		test:  "TestDependencies_ValueIsNotCachedIfAReadCannotBeTracked_Long$",
	},
	{
		name:  "dependencies: a refresh changes a row unnoticed",
		edits: []edit{{"cache/internal/engine/tracking/list.go", "d.inner.Local.ReportChanges()", ""}},
		test:  "TestDependencies_RefreshThatChangesARowReachesOuterEntries$",
	},
	{
		name:  "repair: a set value is hidden while its repair is pending",
		edits: []edit{{"cache/internal/store/cutoff.go", " && !c.spares(f) }", " }"}},
		test:  "TestRepair_SetValuesStayReadableWhileItIsPending$",
	},
	{
		name:  "nested: the lag limit of an inner entry is not passed on",
		edits: []edit{{"cache/internal/engine/reading/load.go", "run.At(i).LagLimit", "0"}},
		test:  "TestNested_OuterEntryExpiresWithTheLagMarkerOfAnInnerOne$",
	},
	{
		name:  "nested: the lag limit of a local hit is not passed on",
		edits: []edit{{"cache/keyed.go", "\t\tif observed || row.Lagging {", "\t\tif observed {"}},
		test:  "TestNested_OuterEntryExpiresWithALaggingLocalHitDuringAnOutage$",
	},
	{
		name:  "nested: the lag limit of a stale local row is not passed on",
		edits: []edit{{"cache/internal/engine/reading/stale.go", "a.LagLimit = s.tiers.LagLimit(row.Loaded, row.End())", ""}},
		test:  "TestNested_OuterEntryExpiresWithALaggingRowThatIsServedStale$",
	},
	{
		name:  "a tag that is invalidated during a load extends its lag limit",
		edits: []edit{{"cache/internal/engine/entry/replica.go", "min(until, latest)", "max(until, min(until, latest))"}},
		test:  "TestReplicaLag_LaterTagInvalidationDoesNotProlongASlowLoad$",
	},
	{
		name:  "nested: a separate load has no lag limit",
		edits: []edit{{"cache/internal/engine/reading/unshared.go", "a.LagLimit = base.Earlier(a.LagLimit, lag.Limit(0))", ""}},
		test:  "TestNested_LagMarkerAppliesToAKeyOfTheSameBatch$",
	},
	{
		name:  "hedge: a new lease inherits the delay of the previous one",
		edits: []edit{{"cache/internal/engine/reading/waiters.go", "w.holder != unknown && w.holder != holder", "false"}},
		test:  "TestHedge_DelayRestartsWithEachLease$",
	},
	{
		name:  "nested: a loader never waits for a lease",
		edits: []edit{{"cache/internal/engine/reading/wait.go", " || !r.runner.MayBlockHolder(0)", ""}},
		test:  "TestNested_InstancesShareTheLoadOfAnInnerKey$",
	},
	{
		name:  "repair: subscribers forget what they hear",
		edits: []edit{{"cache/internal/engine/tiers/invalidate.go", "t.Pending.Heard(t.Keys.Prefix+key, removed)", ""}},
	},
	{
		name:  "repair: every subscriber repeats every delete",
		edits: []edit{{"cache/internal/pending/replay.go", "r.shared && repair.Covers(", "false && repair.Covers("}},
		test:  "TestRepair_SubscribersTakeTurns_Long$",
	},
	{
		name:  "repair: a value that was set is deleted",
		edits: []edit{{"cache/internal/pending/replay.go", "Extent: removed.ReplayExtent(), Replayed", "Extent: store.Unlimited.Extent, Replayed"}},
		test:  "TestRollback_CompleteSnapshotKeepsTheValuesThatWereSet$",
	},
	{
		name:  "repair: a subscriber does not restore the epoch",
		edits: []edit{{"cache/internal/engine/tiers/invalidate.go", "t.Validity.Epochs.Observe(removed.Extent.Number())", ""}, {"cache/internal/engine/tiers/invalidate.go", "t.Pending.Heard(\"\", removed)", ""}},
		test:  "TestRepair_SubscriberRepeatsEveryKindOfInvalidation$",
	},
	{
		name:  "repair: an overflow forgets keys",
		edits: []edit{{"cache/internal/rollback/replay.go", "loss.HeardSince, c.engine.Tiers.Pending.RemembersSince())", "loss.HeardSince)"}},
		test:  "TestRollback_MoreRemovalsThanAreRememberedInvalidate$",
	},
	{
		name:  "repair: a mark without a subscription counts as subscribed",
		edits: []edit{{"cache/internal/rollback/gaps.go", "\t\treturn last\n\t}\n\treturn Never", "\t\treturn last\n\t}\n\treturn 0"}},
		test:  "TestRollback_EmptiesForALogoutWhileTheSubscriptionIsDown$",
	},
	{
		name:  "repair: a new process invalidates what an older one has replayed",
		edits: []edit{{"cache/internal/rollback/replay.go", "r.recordReplayed(loss, finished, lastHeard)", ""}},
		test:  "TestRollback_NewProcessLeavesTheRepairToAnOlderOne$",
	},
	{
		name:  "repair: a cache without a loader is invalidated on suspicion",
		edits: []edit{{"cache/internal/rollback/give_up.go", "hasSource := !kind.OnlyCopies ||", "hasSource := true ||"}},
		test:  "TestRollback_SuspectedLossBeyondTheReplayInvalidatesOnlyCachesThatCanReload$",
	},
	{
		name:  "stamps: a survivor does not vouch",
		edits: []edit{{"cache/internal/rollback/stamps.go", "vouches = \"1\"", "vouches = \"\""}},
		test:  "TestStamps_SurvivorKeepsEveryCache$",
	},
	{
		name:  "stamps: a promotion counts as a snapshot",
		edits: []edit{{"cache/internal/rollback/stamps.lua", "neverReplicated and loadedSnapshot", "true"}},
		test:  "TestStamps_RestartWithoutASurvivorUndoesNoLogout$",
	},
	{
		name:  "stamps: each node of a cluster empties a cache",
		edits: []edit{{"cache/internal/rollback/stamps.go", "case awaited, unchecked:", "case unchecked:"}},
		test:  "TestStamps_RestartOfAClusterEmptiesACacheOnce$",
	},
	{
		name:  "stamps: the marks of v0.7.0 are ignored",
		edits: []edit{{"cache/internal/rollback/stamps.lua", "unstamped > tonumber(stampedAt)", "false"}},
		test:  "TestStamps_WithoutEvidenceNothingChanges$",
	},
	{
		name:  "refusal: Redis is still read",
		edits: []edit{{"cache/internal/engine/tiers/item.go", "store.StateGranted, t.Unwritable:", "store.StateGranted:"}},
		test:  "TestRefusedWrites_AreAnOutage$",
	},
	{
		name:  "refusal: the copies of a dead node stay",
		edits: []edit{{"cache/internal/store/redis_writable.go", "return unwritable > 0 || refusing > 0", "return refusing > 0"}},
		test:  "TestDeadNode_EndsTheLocalCopiesOfItsKeys$",
	},
	{
		name:  "unleased: an outer entry outlives the value",
		edits: []edit{{"cache/internal/engine/tiers/copies.go", "brief && found.Written()", "brief && false"}},
		test:  "TestUnleasedWrite_LastsForDegradedTTL$",
	},
	{
		name:  "retry: the cutoff is the end of the estimate",
		edits: []edit{{"cache/internal/store/cutoff.go", "called.Time() < c.earliest", "called.Time() < c.latest"}},
		test:  "TestRetry_SparesALaterValueAfterASlowSampleOfTheClock$",
	},
	{
		name:  "lapse: the lease script returns an old entry",
		edits: []edit{{"cache/internal/store/lua/lease.lua", "if maxAge > 0 then", "if false then"}},
		test:  "TestLapse_EntriesAreReloadedUntilTheFeedHasCaughtUp$", in: "./invalidation/feed",
	},
	{
		name:  "repair: a stored discard spares the values of a cache with a loader",
		edits: []edit{{"cache/internal/store/redis_discard.go", "d.onlyCopies && ", ""}},
		test:  "TestGolden_DiscardCoversEveryValueOfACacheWithALoader$", in: "./internal/dev/releases",
	},
	{
		name:  "repair: an added value counts as loaded",
		edits: []edit{{"cache/internal/frame/token.go", "added := f.Fill>>prefixShift == addedPrefix", "added := false"}},
		test:  "TestGolden_DiscardSparesValuesThatWereSetOrAdded$", in: "./internal/dev/releases",
	},
	{
		name:  "tables: a stored result for zero misses its invalidation",
		edits: []edit{{"cache/tables/entry.go", "if key.selections[i].everyRow {", "if false {"}},
		test:  "TestGolden_InvalidatedSharedResultForZeroStaysInvalid$", in: "./internal/dev/releases",
	},
	{
		name:  "repair: a discard is not read",
		edits: []edit{{"cache/internal/store/redis_discard.go", "\t\td.raise(before)", "_ = before"}},
		test:  "TestRollback_DiscardReachesEachFirstCallOfALaterProcess$",
	},
	{
		name:  "repair: Close hides a shared replay",
		edits: []edit{{"cache/internal/pending/retry.go", "\tq.warnOfSharedReplays()", ""}},
		test:  "TestRollback_CloseLogsAnUnfinishedReplayOfWhatItHasHeard$",
	},
	{
		name:  "repair: a reopened cache misses the invalidation",
		edits: []edit{{"cache/internal/engine/tiers/invalidate.go", "successor.Validity.Epochs.Invalidate()", ""}},
		test:  "TestRollback_RepairReachesACacheThatWasReopened$",
	},
	{
		name:  "live objects: a late delete removes one that was set since",
		edits: []edit{{"cache/internal/engine/tiers/originals.go", "t.Kind.Placeholders && t.Kind.OnlyCopies", "false"}},
		test:  "TestLiveObjects_LateDeleteKeepsALaterSet$",
	},
	{
		name:  "live objects: a late delete keeps one that was fetched",
		edits: []edit{{"cache/internal/local/tier.go", "e != nil && !e.Original", "e != nil && false"}},
		test:  "TestLiveObjects_LateDeleteRemovesALaterFetch$",
	},
	{
		name:  "live objects: a late delete stops a write",
		edits: []edit{{"cache/internal/engine/writing/write.go", "undisturbed || w.fill.Entry.Original", "undisturbed"}},
		test:  "TestLiveObjects_LateDeleteKeepsAnUpdateInFlight$",
	},
	{
		name:  "live objects: an invalidation does not stop a write",
		edits: []edit{{"cache/internal/engine/tiers/originals.go", "writes.latest = nil", ""}},
		test:  "TestWrites_InvalidationStopsAnOriginal$", in: "./cache/internal/engine/writing",
	},
	{
		name:  "live objects: overlapping writes leave none",
		edits: []edit{{"cache/internal/engine/tiers/originals.go", "overlapped: others > 0", "overlapped: false"}},
		test:  "TestSet_OverlappingWritesLeaveAnOriginal$", in: "./cache/internal/engine/writing",
	},
	{
		name:  "close: a new cache ignores unconfirmed deletes",
		edits: []edit{{"cache/internal/engine/tiers/tiers.go", "queue.OfCache = true", ""}},
		test:  "TestClose_NewCacheRespectsUnconfirmedInvalidations$",
	},
	{
		name:  "close: a write of a new cache leaves the retry of the closed one",
		edits: []edit{{"cache/internal/pending/unconfirmed.go", "other.dropKey(physical, sequence, limit)", "_ = other"}},
		test:  "TestClose_SetOfANewCacheCancelsAnUnconfirmedDelete$",
	},
	{
		name:  "repair: one cache at a time",
		edits: []edit{{"cache/internal/rollback/give_up.go", "concurrentRepairs = 8", "concurrentRepairs = 1"}},
		test:  "TestRollback_CloseRepairsManyCachesConcurrently$",
	},
	{
		name:  "breaker: slow reads stop invalidations",
		edits: []edit{{"cache/internal/pending/submit.go", "q.rt.Redis.DoEssential", "q.rt.Redis.Do"}},
		test:  "TestBreaker_SlowReadsDoNotStopInvalidations$",
	},
	{
		name:  "epoch: the TTL of an earlier release stays",
		edits: []edit{{"cache/internal/store/redis_epoch.go", "e.note(epoch)", ""}},
		test:  "TestEpoch_LosesTheTTLOfAnEarlierRelease$",
	},
	{
		name:  "repair: a denying cache is emptied",
		edits: []edit{{"cache/internal/rollback/give_up.go", "case c.engine.Kind.Grants:", "case c.engine.Kind.Grants, c.engine.Kind.Denies:"}},
		test:  "TestRollback_BeyondTheReplayEachCacheFailsInItsOwnWay$",
	},
	{
		name:  "authoritative: an initial epoch counts as a floor",
		edits: []edit{{"cache/internal/store/redis_epoch_floor.go", "if isInitialEpoch(epoch) {", "if false {"}},
		test:  "TestAuthoritative_LostEpochInvalidatesNothing$",
	},
	{
		name:  "authoritative: a late delete is applied",
		edits: []edit{{"cache/internal/store/lua/remove.lua", "attempt == FIRST_ATTEMPT and t > limit", "false"}},
		test:  "TestAuthoritative_LateCommandsAreRefusedOnACluster$",
	},
	{
		name:  "authoritative: unconfirmed keys overflow into InvalidateAll",
		edits: []edit{{"cache/internal/pending/unconfirmed.go", "case full && q.Authoritative:", "case false:"}},
		test:  "TestAuthoritative_FailuresInOneProcessAffectNoOtherKey$",
	},
	{
		name:  "repair: the restart of a cluster master goes unnoticed",
		edits: []edit{{"cache/internal/rollback/primary.go", "p.examine(r); loss != nil {", "p.examine(r); loss != nil && false {"}},
		test:  "TestRollback_OfAClusterNodeThatRestartsAtANewAddress$",
	},
	{
		name:  "context: a lock allows local hits",
		edits: []edit{{"cache/internal/engine/base/consistency.go", "consistent = consistent || since < c.staleWindow()", ""}},
	},
	{
		name:  "context: the job of a transaction reads the cache",
		edits: []edit{{"cache/internal/engine/base/consistency.go", "return LevelSource", "return LevelConsistent"}},
	},
	{
		name:  "read order: a load keeps the older local copy",
		edits: []edit{{"cache/internal/engine/reading/filler.go", "fl.tiers.Local.HidePredecessor(f.Hash, fill.Entry)", ""}},
		test:  "TestReadOrder_LoadHides",
	},
	{
		name:  "read order: the lifetime of a copy counts from its fill",
		edits: []edit{{"cache/internal/engine/reading/fill.go", "fl.tiers.UnverifiedSince(fill.Entry.Loaded, tiers.FillLifetime(fill, sent))", "tiers.FillLifetime(fill, sent)"}},
		test:  "TestReadOrder_LateFill",
	},
	{
		name:  "read order: the older copy is removed instead of hidden",
		edits: []edit{{"cache/internal/local/put.go", "old.flags.Or(flagHidden)", "l.Drop(hash, e.Stamp)"}},
		test:  "TestReadOrder_HiddenCopy",
	},
}
