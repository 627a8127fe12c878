package main

// rolloutMutants cover audits and the modes of a cache.
var rolloutMutants = []mutant{
	{
		name:  "rollout: local hits ignore the mode",
		edits: []edit{{"cache/internal/engine/rollout.go", "tier = nil", "_ = tier"}},
	},
	{
		name:  "rollout: a cache that is off shares an earlier load",
		edits: []edit{{"cache/internal/engine/rollout.go", "LoadedAfter: e.rt.Clock.Now()", "LoadedAfter: 1"}},
	},
	{
		name:  "rollout: shadow mode shares an earlier load",
		edits: []edit{{"cache/internal/engine/rollout.go", "a.Loaded >= began", "began != 0"}},
	},
	{
		name:  "rollout: an audit does not wait for the invalidation",
		edits: []edit{{"cache/internal/engine/audit_verify.go", "e.sleep(e.pollInterval())", "e.sleep(1)"}},
	},
	{
		name:  "rollout: an audit confirms a replaced entry",
		edits: []edit{{"cache/internal/engine/audit_verify.go", "found.Origin == a.cached.Origin && ", ""}},
		test:  "TestAudit_IsInconclusiveUnlessTheEntryStaysStale",
	},
	{
		name:  "rollout: a key under audit uses up the limit",
		edits: []edit{{"cache/internal/engine/audit.go", "!s.isActive(hash) && ", ""}},
		test:  "TestAudit_KeyUnderAuditDoesNotUseUpTheLimit",
	},
	{
		name:  "rollout: an audit overlooks an outage",
		edits: []edit{{"cache/internal/engine/audit_verify.go", "audits = e.keepStored(audits); len(audits) == 0", "!e.mayAudit()"}},
		test:  "TestAudit_IsInconclusiveUnlessTheEntryStaysStale",
	},
	{
		name:  "rollout: callers share the inner loads of an audit",
		edits: []edit{{"cache/internal/engine/read.go", "p.audit = enclosingLoad(ctx).inAudit()", "p.audit = false"}},
	},
	{
		name:  "rollout: an audit overlooks refused deletes",
		edits: []edit{{"cache/internal/engine/audit_verify.go", "return deletable })", "return deletable || true })"}},
		test:  "TestAudit_IsInconclusiveWhileRedisRefusesDeletes",
	},
	{
		name:  "rollout: an audit overlooks a changed dependency",
		edits: []edit{{"cache/internal/engine/dependency.go", "if found && other.list[at].Digest != item.Digest {", "if found && other.list[at].Digest == 0 {"}},
		test:  "TestAudit_IsInconclusiveIfADependencyChangesBack",
	},
	{
		name:  "rollout: new audits starve a confirmation",
		edits: []edit{{"cache/internal/engine/audit_verify.go", "if polls == auditPolls {", "if false {"}},
		test:  "TestAudit_ConfirmationGoesBeforeNewAudits",
	},
	{
		name:  "rollout: a refresh stores an empty inner result",
		edits: []edit{{"cache/internal/engine/fill.go", "(f, a) && !a.doubtful", "(f, a)"}},
		test:  "TestBackground_InnerLoadWithoutContextReachesNoCaller_Long",
	},
	{
		name:  "rollout: a refresh shares an empty inner result",
		edits: []edit{{"cache/internal/engine/sharing.go", "a.doubtful && !enclosingLoad(ctx).lacksContext() || ", ""}},
		test:  "TestBackground_InnerLoadWithoutContextReachesNoCaller_Long",
	},
}
