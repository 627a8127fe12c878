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
		edits: []edit{{"cache/internal/engine/write.go", " || err == store.ErrSuperseded) &&", ") &&"}},
		test:  "TestReplay_CoversASupersededSet",
	},
	{
		name:  "a Set with an outdated epoch replaces a later value",
		edits: []edit{{"cache/internal/engine/write.go", "if w.lastWins && e.Validity", "if false && e.Validity"}},
		test:  "TestSet_WithAnOutdatedEpochKeepsALaterValue",
	},
	{
		name:  "a Set ignores the newer epoch under its lease",
		edits: []edit{{"cache/internal/engine/write.go", "w.lastWins && w.Granted.NewerEpoch", "false"}},
		test:  "TestSet_WithAnOutdatedEpochKeepsALaterValue",
	},
	{
		name:  "data: a swap does not compare",
		edits: []edit{{"cache/internal/store/lua/swap.lua", "(current and redis.sha1hex(current) or '') ~= ARGV[1] or ", ""}},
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
		edits: []edit{{"cache/internal/engine/conditional.go", "e.lookupFinal(ctx, reads, e.loader == nil)", "e.lookupFinal(ctx, reads, false)"}},
		test:  "TestConditional_FollowsEveryKind",
	},
	{
		name:  "data: a conditional write keeps the local copy",
		edits: []edit{{"cache/internal/engine/conditional.go", "if !w.Loaded && !lost {", "if false {"}},
	},
	{
		name:  "data: a Take is not replayed",
		edits: []edit{{"cache/internal/engine/conditional.go", "e.Pending.Confirm(c.physical, c.sequence, w.ReplayCutoff)", ""}},
		test:  "TestTake_IsReplayed",
	},
	{
		name:  "data: a Replace renews the TTL",
		edits: []edit{{"cache/internal/engine/conditional.go", "condition == Replace && w.Expires == 0 && e.values.TTLFor == nil", "false"}},
	},
	{
		name:  "data: a Replace counts as a new write",
		edits: []edit{{"cache/internal/store/swap.go", "s.Entry != nil && !s.yieldsToWriter()", "false"}},
		test:  "TestReplace_DoesNotCancel",
	},
	{
		name:  "data: a deadline is served stale",
		edits: []edit{{"cache/internal/engine/lifetime.go", "fill.Stale = min(fill.Stale, left-fill.TTL)", ""}},
		test:  "TestDeadline_IsExact",
	},
	{
		name:  "data: a deadline is jittered",
		edits: []edit{{"cache/internal/engine/lifetime.go", "fill.TTL = left", "fill.TTL = p.jittered(left)"}},
	},
	{
		name:  "data: any placeholder confirms a live object",
		edits: []edit{{"cache/internal/engine/local_only.go", "row.Digest != placeholderDigest(f.Origin(), tagHashes(row)) || ", ""}},
	},
	{
		name:  "data: a placeholder outlasts the invalidation of a tag",
		edits: []edit{{"cache/internal/engine/local_only.go", "fill.Placeholder = origin", ""}},
		test:  "TestLocalOnly_IsADependency",
	},
	{
		name:  "data: live objects with different tags have one digest",
		edits: []edit{{"cache/internal/engine/local_only.go", "sum += hash", "_ = hash"}},
		test:  "TestLocalOnly_ObjectWithOtherTags",
	},
	{
		name:  "data: the dependencies of a live object are not verified",
		edits: []edit{{"cache/internal/engine/local_only.go", "deps != nil && !e.verifyList(ctx, deps.encoded)", "deps != nil && false"}},
		test:  "TestLocalOnly_BuiltFromRows",
	},
	{
		name:  "normalize: an invalidation keeps its spelling",
		edits: []edit{{"cache/keyed.go", "keys, passed := k.normalAll(keys)\n\tif len(keys) > 1", "var passed spellings[K]\n\tif len(keys) > 1"}},
		test:  "TestNormalize_EveryWriteReachesEverySpelling$", in: "./cache/internal/suite/data",
	},
}
