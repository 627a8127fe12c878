package main

// rolloutMutants cover audits and the modes of a cache.
var rolloutMutants = []mutant{
	{
		name:  "rollout: local hits ignore the mode",
		edits: []edit{{"cache/internal/engine/modes.go", "served = nil", ""}},
	},
	{
		name:  "rollout: a cache that is off shares an earlier load",
		edits: []edit{{"cache/internal/engine/read.go", "LoadedAfter: e.Now()", "LoadedAfter: 1"}},
	},
	{
		name:  "rollout: shadow mode shares an earlier load",
		edits: []edit{{"cache/internal/engine/read.go", "a.Loaded >= began", "began != 0"}},
	},
	{
		name:  "rollout: an audit does not wait for the invalidation",
		edits: []edit{{"cache/internal/engine/auditing/verify.go", "au.Sleep(pollInterval(au.Cache))", "au.Sleep(1)"}},
	},
	{
		name:  "rollout: an audit confirms a replaced entry",
		edits: []edit{{"cache/internal/engine/auditing/verify.go", "found.Origin == a.cached.Origin && ", ""}},
		test:  "TestAudit_IsInconclusiveUnlessTheEntryStaysStale",
	},
	{
		name:  "rollout: a key under audit uses up the limit",
		edits: []edit{{"cache/internal/engine/auditing/auditor.go", " || au.active.has(address.Hash)", ""}},
		test:  "TestAudit_KeyUnderAuditDoesNotUseUpTheLimit",
	},
	{
		name:  "rollout: an audit overlooks an outage",
		edits: []edit{{"cache/internal/engine/auditing/verify.go", "\taudits = au.keepStored(audits)\n\tif len(audits) == 0 {", "\tif !mayAudit(au.Cache) {"}},
		test:  "TestAudit_IsInconclusiveUnlessTheEntryStaysStale",
	},
	{
		name:  "rollout: callers share the inner loads of an audit",
		edits: []edit{{"cache/internal/engine/reading/sharing.go", "need.purpose |= forAudit", ""}},
	},
	{
		name:  "rollout: an audit overlooks refused deletes",
		edits: []edit{{"cache/internal/engine/auditing/verify.go", "AcceptsDeletes(context.Background(), physical) {", "AcceptsDeletes(context.Background(), physical) && false {"}},
		test:  "TestAudit_IsInconclusiveWhileRedisRefusesDeletes",
	},
	{
		name:  "rollout: an audit overlooks a changed dependency",
		edits: []edit{{"cache/internal/engine/tracking/list.go", "other.items[at].Digest != item.Digest", "other.items[at].Digest == 0"}},
		test:  "TestAudit_IsInconclusiveIfADependencyChangesBack",
	},
	{
		name:  "rollout: new audits starve a confirmation",
		edits: []edit{{"cache/internal/engine/auditing/limit.go", "s.late.Load() > 0", "false"}},
		test:  "TestAudit_ConfirmationGoesBeforeNewAudits",
	},
	{
		name:  "rollout: a refresh stores an empty inner result",
		edits: []edit{{"cache/internal/engine/reading/fill.go", " || a.suspect", ""}},
		test:  "TestBackground_InnerLoadWithoutContextReachesNoCaller_Long",
	},
	{
		name:  "rollout: a refresh shares an empty inner result",
		edits: []edit{{"cache/internal/engine/reading/sharing.go", "if a.suspect && ", "if false && "}},
		test:  "TestBackground_InnerLoadWithoutContextReachesNoCaller_Long",
	},
}
