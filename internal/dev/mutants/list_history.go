package main

// historyMutants are bugs in telling what a failover has lost, and in Extend.
var historyMutants = []mutant{
	{
		name:  "history: a lost mark counts as a lost removal",
		edits: []edit{{"cache/internal/rollback/replay.go", "<= loss.RemovalsFrom", "<= loss.From"}},
	},
	{
		name:  "history: a lost mark is reported as a lost change",
		edits: []edit{{"cache/internal/rollback/report.go", "loss.ChangesFrom != Never", "loss.From != Never"}},
	},
	{
		name:  "history: a change after the last mark is not reported",
		edits: []edit{{"cache/internal/rollback/report.go", "LatestTokens(loss.LastMark(),", "LatestTokens(Never,"}},
		test:  "TestFailover_ReportsAChangeAfterTheLastMark$",
	},
	{
		name:  "history: a change on the new server is reported as lost",
		edits: []edit{{"cache/internal/rollback/report.go", "loss.LastMark(), loss.Asked)", "loss.LastMark(), Never)"}},
		test:  "TestFailover_DoesNotReportAChangeOnTheNewServer$",
	},
	{
		name:  "history: a logout has the token of a login",
		edits: []edit{{"cache/internal/store/redis_delete.go", "kind := d.history.deleteKind()", "kind := kindStored"}},
		test:  "TestHistory_HasATokenOfEachChange$", in: "./cache/internal/store",
	},
	{
		name:  "history: a change on the new server hides the old tokens",
		edits: []edit{{"cache/internal/store/lua/history.lua", "string.sub(history, at, at + 7))", "write64(0))"}},
		test:  "TestWatch_TellsWhichKindsOfChangeAreLost$", in: "./cache/internal/rollback",
	},
	{
		name:  "history: a change on another shard has no token",
		edits: []edit{{"cache/internal/store/redis_history.go", "if err == nil && h.enabled() {", "if false {"}},
		test:  "TestRollback_BehindAShardingProxyEmptiesForAnUnknownLogout_Long$",
	},
	{
		name:  "history: a token that has failed is not retried",
		edits: []edit{{"cache/internal/store/redis_history.go", "h.recordLater(m)", "_ = m"}},
		test:  "TestHistory_RetriesATokenThatHasFailed$", in: "./cache/internal/store",
	},
	{
		name:  "history: a late token counts as heard",
		edits: []edit{{"cache/internal/store/redis_history.go", "key: m.key, kind: kindUnheard", "key: m.key, kind: m.kind"}},
		test:  "TestHistory_RetriesATokenThatHasFailed$", in: "./cache/internal/store",
	},
	{
		name:  "history: a token ends with its call",
		edits: []edit{{"cache/internal/store/redis_history.go", "h.record(context.Background(), ", "h.record(wait, "}},
		test:  "TestHistory_StoresATokenAfterItsCallHasReturned$", in: "./cache/internal/store",
	},
	{
		name:  "history: a token that fails during Close is dropped",
		edits: []edit{{"cache/close.go", "c.finishTokens(deadline)", ""}},
		test:  "TestRollback_EmptiesForALogoutWhoseTokenFailsDuringClose$",
	},
	{
		name:  "history: a logout during the startup counts as known",
		edits: []edit{{"cache/internal/rollback/replay.go", "c.certainlyKnownSince(loss) <= loss.RemovalsFrom", "c.knownSince(loss) <= loss.RemovalsFrom"}},
		test:  "TestRollback_EmptiesForALogoutDuringTheStartup$",
	},
	{
		name:  "history: a subscription during Open goes unnoticed",
		edits: []edit{{"cache/client_state.go", "c.repairer.NoteGap(invalidation.CauseSubscribed)", ""}},
		test:  "TestRollback_ReplaysALogoutAfterASlowOpen$",
	},
	{
		name:  "history: a replay vouches for what its process has not heard",
		edits: []edit{{"cache/internal/rollback/records.go", "min(until, l.connectedUntil(", "max(until, l.connectedUntil("}},
		test:  "TestRollback_ProcessThatWasCutOffDoesNotVouchForALaterLogout$",
	},
	{
		name:  "history: a lost replay counts as known",
		edits: []edit{{"cache/internal/rollback/primary.go", "case loss.tokens[p.sightings.last.replayed]:", "default:"}},
		test:  "TestRollback_SecondRestartEmptiesForALostReplay$",
	},
	{
		name:  "history: the marks lack the copy that the last release expects",
		edits: []edit{{"cache/internal/rollback/marks.lua", "  redis.pcall('SETRANGE', copyKey, at - 1, bytes)\n", ""}},
		test:  "TestRollingDeploy_FromLastRelease_Long$/sessions/lost_login", in: "./internal/dev/releases",
	},
	{
		name:  "history: every loss has the same number",
		edits: []edit{{"cache/internal/rollback/marks.lua", "lossesSeen + 1", "0"}},
		test:  "TestLoss_RepairCountsOnlyForTheSameLoss$", in: "./cache/internal/rollback",
	},
	{
		name:  "history: the replay of a suspected loss is not recorded",
		edits: []edit{{"cache/internal/rollback/primary.go", "loss.afterLastMark = true", ""}},
		test:  "TestRollback_NewProcessAcceptsTheReplayOfALossBetweenTwoMarks_Long$",
	},
	{
		name:  "history: a change on the new server vouches for the old one",
		edits: []edit{{"cache/internal/rollback/marks.lua", " or newServer)", ")"}},
		test:  "TestRollback_NewProcessAcceptsTheReplayOfALossBetweenTwoMarks_Long$",
	},
	{
		name:  "history: a long replay makes no claim",
		edits: []edit{{"cache/internal/rollback/replay.go", "unfinished != nil && progressed", "false && progressed"}},
		test:  "TestRollback_YoungProcessWaitsForALongReplay_Long$",
	},
	{
		name:  "history: a slow preparation makes no claim",
		edits: []edit{{"cache/internal/rollback/replay.go", "r.claimUntil(prepared, loss)", ""}},
		test:  "TestRollback_YoungProcessWaitsForASlowPreparation$",
	},
	{
		name:  "history: the claim lasts while the loss is logged",
		edits: []edit{{"cache/internal/rollback/replay.go", "if replayed != nil {", "r.reportLoss(loss, caches)\n\tif replayed != nil {"}},
		test:  "TestRollback_BlockedLoggerDelaysNoOtherProcess$",
	},
	{
		name:  "history: a stuck replay keeps its claim",
		edits: []edit{{"cache/internal/rollback/replay.go", "left < fewestLeft", "true"}},
		test:  "TestRollback_UnfinishedReplayDoesNotCountAsARepair$",
	},
	{
		name:  "history: a visit to a former primary is not withdrawn",
		edits: []edit{{"cache/internal/rollback/primary.go", "p.detour.loss.withdrawn.Store(true)", ""}},
		test:  "TestFailover_VisitToTheFormerPrimaryLogsNobodyOut$",
	},
	{
		name:  "history: a withdrawn loss is not found again",
		edits: []edit{{"cache/internal/rollback/detour.go", "return d.away.contains(r.stored)", "return false"}},
		test:  "TestWatch_FindsAWithdrawnLossAgain$", in: "./cache/internal/rollback",
	},
	{
		name:  "history: a retry compares the clocks of two servers",
		edits: []edit{{"cache/internal/store/lua/remove.lua", "grants and unordered", "false"}},
		test:  "TestRetry_LogsOutASessionFromAServerWhoseClockWasAhead$",
	},
	{
		name:  "history: a retry deletes a later login on the same server",
		edits: []edit{{"cache/internal/store/lua/remove.lua", "grants and unordered", "grants"}},
		test:  "TestSimulation_MeetsGuaranteesWhenTheClockChanges$", in: "./internal/dev/simulation",
	},
	{
		name:  "history: a replay repeats a removal that the data has",
		edits: []edit{{"cache/internal/store/lua/remove.lua", "history and readTokens(historyKey) or ''", "''"}},
		test:  "TestReplay_SparesALoginFromAServerWhoseClockWasBehind$",
	},
	{
		name:  "history: an id from a clock that was ahead is a cutoff",
		edits: []edit{{"cache/internal/store/removal.go", "r.ID != 0 && r.ID < r.Extent.Time()", "r.ID != 0"}},
		test:  "TestReplay_SparesAValueThatOverwritesOneFromAClockThatWasAhead$",
	},
	{
		name:  "history: a replay looks for its change by a time on the new clock",
		edits: []edit{{"cache/internal/store/lua/remove.lua", "local token = tonumber(ARGV[10])", "local token = limit"}},
		test:  "TestReplay_SparesAValueThatOverwritesOneFromAClockThatWasAhead$",
	},
	{
		name:  "history: the logout of a lost value is replayed without its id",
		edits: []edit{{"cache/internal/pending/replay.go", "return r.previous.WrittenID()", "return 0"}},
		test:  "TestSimulation_MeetsGuaranteesWhenTheClockChanges$", in: "./internal/dev/simulation",
	},
	{
		name:  "history: a dependency is judged by the clock of the previous server",
		edits: []edit{{"cache/internal/store/redis_node_time.go", "!r.ServerTime.Known || r.fromFuture()", "!r.ServerTime.Known"}},
		test:  "TestDependencies_AreConfirmedWithAnOutdatedEstimateOfTheClock$",
	},
	{
		name:  "Extend does not keep the stored bytes",
		edits: []edit{{"cache/internal/store/redis_swap.go", "f.Payload = found.Payload", ""}},
		test:  "TestExtend_KeepsWhatItsProcessCannotDecode$",
	},
	{
		name:  "Extend overwrites a concurrent Replace",
		edits: []edit{{"cache/internal/store/redis_swap.go", "f.Fill = found.Fill", "f.Fill = found.Fill ^ 1"}},
		test:  "TestExtend_AndAConcurrentReplaceBothApply$",
	},
}
