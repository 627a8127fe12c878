package main

// dataMutants are bugs in conditional writes, deadlines and live objects.
var dataMutants = []mutant{
	{
		name:  "a limited delete confirms a wider one",
		edits: []edit{{"cache/internal/pending/unconfirmed.go", " && limit.Covers(r.cutoff)", ""}},
		in:    "./cache/internal/pending",
		test:  "TestSubmit_LimitedDeleteDoesNotConfirmAWiderOne",
	},
	{
		name:  "a superseded Set is not replayed",
		edits: []edit{{"cache/internal/engine/writing/write.go", "store.Applied(err) || err == store.ErrSuperseded", "store.Applied(err)"}},
		test:  "TestReplay_CoversASupersededSet",
	},
	{
		name:  "a Set with an outdated epoch replaces a later value",
		edits: []edit{{"cache/internal/engine/writing/write.go", "w.lastWins && wr.cacheInvalidated(w)", "false"}},
		test:  "TestSet_WithAnOutdatedEpochKeepsALaterValue",
	},
	{
		name:  "a Set ignores the newer epoch under its lease",
		edits: []edit{{"cache/internal/engine/writing/write.go", "w.lastWins && w.Granted.NewerEpoch", "false"}},
		test:  "TestSet_WithAnOutdatedEpochKeepsALaterValue",
	},
	{
		name:  "data: a swap does not compare",
		edits: []edit{{"cache/internal/store/lua/swap.lua", "if changed then return SWAP_CHANGED end", ""}},
	},
	{
		name:  "data: an Add does not yield to a writer",
		edits: []edit{{"cache/internal/store/swap.go", "s.Loaded || s.Request.State != StateFound", "s.Loaded"}},
		test:  "TestAdd_WaitsForASet",
	},
	{
		name:  "data: a swap in memory does not compare",
		edits: []edit{{"cache/internal/store/memory.go", "fresh(m.Local.Find(r.Hash, now)) != r.Entry", "false"}},
		test:  "TestStore_Swap",
		in:    "./cache/internal/store",
	},
	{
		name:  "data: a conditional write uses the cached epoch",
		edits: []edit{{"cache/internal/engine/writing/swap.go", "Probe(ctx, keys, s.Kind.OnlyCopies)", "Probe(ctx, keys, false)"}},
		test:  "TestConditional_FollowsEveryKind",
	},
	{
		name:  "data: a conditional write keeps the local copy",
		edits: []edit{{"cache/internal/engine/writing/swap.go", "\ts.tiers.Evict(hash)\n\n", ""}},
	},
	{
		name:  "data: a Set whose rewrite fails reports that nothing has changed",
		edits: []edit{{"cache/internal/store/redis_swap_blind.go", "w.MayApplyFor = max(again.MayApplyFor, w.mayApplyFor)", ""}},
		test:  "TestBlindSwap_FailedRewriteHasAnUnknownOutcome",
		in:    "./cache/internal/store",
	},
	{
		name:  "data: the rewrite of a Set undoes a Take",
		edits: []edit{{"cache/internal/store/redis_swap_blind.go", "firstWrite: identify(w.frame)", "firstWrite: \"\""}},
		test:  "TestBlindSwap_RewriteKeepsLaterChanges",
		in:    "./cache/internal/store",
	},
	{
		name:  "data: a Set on a single server stores a value that needs a rewrite",
		edits: []edit{{"cache/internal/store/redis_swap_blind.go", "return s.EpochKey", `return ""`}},
		test:  "TestBlindSwap_IsRefusedIfItsScriptFindsAHigherEpoch",
		in:    "./cache/internal/store",
	},
	{
		name:  "data: a denying cache takes a replay for a write",
		edits: []edit{{"cache/internal/engine/tiers/invalidate.go", "t.Kind.Denies && removed.IsUnrepeatableWrite()", "t.Kind.Denies && !removed.Repeatable()"}},
		test:  "TestSubscribe_OnlyAWriteCancelsTheReplayOfADeniedKey",
		in:    "./cache/internal/engine/tiers",
	},
	{
		name:  "data: a Take is not replayed",
		edits: []edit{{"cache/internal/engine/writing/swap.go", "s.tiers.Pending.Confirm(c.address.Physical, c.sequence, swap.Removal)", ""}},
		test:  "TestTake_IsReplayed",
	},
	{
		name:  "data: a Replace renews the TTL",
		edits: []edit{{"cache/internal/engine/writing/conditional.go", "condition == Replace && !ownLifetime", "false && !ownLifetime"}},
	},
	{
		name:  "data: a Replace counts as a new write",
		edits: []edit{{"cache/internal/store/swap.go", "s.Entry != nil && !s.Overwrites && !s.yieldsToWriter()", "false"}},
		test:  "TestReplace_DoesNotCancel",
	},
	{
		name:  "data: a deadline is served stale",
		edits: []edit{{"cache/internal/engine/entry/lifetime.go", "fill.Stale = min(fill.Stale, left-fill.TTL)", ""}},
		test:  "TestDeadline_IsExact",
	},
	{
		name:  "data: a deadline is jittered",
		edits: []edit{{"cache/internal/engine/entry/lifetime.go", "fill.TTL = left", "fill.TTL = p.Jittered(left)"}},
	},
	{
		name:  "data: any placeholder confirms a live object",
		edits: []edit{{"cache/internal/engine/reading/lookup.go", " || row.Digest != entry.PlaceholderDigest(f.Origin(), row)", ""}},
	},
	{
		name:  "data: a placeholder outlasts the invalidation of a tag",
		edits: []edit{{"cache/internal/engine/reading/fill.go", "fill.Placeholder = origin", ""}},
		test:  "TestLocalOnly_IsADependency",
	},
	{
		name:  "data: live objects with different tags have one digest",
		edits: []edit{{"cache/internal/depend/depend.go", "sum += hash", "_ = hash"}},
		test:  "TestLocalOnly_ObjectWithOtherTags",
	},
	{
		name:  "data: the dependencies of a live object are not verified",
		edits: []edit{{"cache/internal/engine/reading/lookup.go", "!fi.verifier.Confirms(ctx, list)", "false"}},
		test:  "TestLocalOnly_BuiltFromRows",
	},
	{
		name:  "normalize: an invalidation keeps its spelling",
		edits: []edit{{"cache/keyed.go", "keys, passed := k.normalAll(keys)\n\tif len(keys) > 1", "var passed spellings[K]\n\tif len(keys) > 1"}},
		test:  "TestNormalize_EveryWriteReachesEverySpelling$", in: "./cache/internal/suite/data",
	},
	{
		name:  "an unanswered check of the eviction policy is not repeated",
		edits: []edit{{"cache/check.go", "c.retentionUnknown.Store(err != nil)", "_ = err"}},
		test:  "TestAuthoritative_RiskyServerIsLoggedOnceItReplies",
	},
	{
		name:  "a read compares a replay with the clock of an earlier server",
		edits: []edit{{"cache/internal/store/redis_node_time.go", "cutoff = cutoff.dated(sent, r.ServerTime.Earliest)", "_ = sent"}},
		test:  "TestRead_AgreesWithAReplayFromAServerWhoseClockWasAhead", in: "./cache/internal/store",
	},
	{
		name:  "a replay combines the times of two removals",
		edits: []edit{{"cache/internal/store/cutoff.go", "= laterReplay(c, other)", "= max(c.Replayed, other.Replayed)"}},
		test:  "TestReplay_SparesAValueSetOnAServerWhoseClockIsBehind",
	},
}
