package main

// tablesMutants are bugs in wrapped functions, and in the parts of feeds that they rely on.
var tablesMutants = []mutant{
	{
		name:  "tables: a request does not fetch new invalidations",
		edits: []edit{{"cache/tables/middleware.go", "t.refresh()", ""}},
		test:  "TestMiddleware_DoesNotDependOnTheMessage", in: "./cache/tables",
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
		edits: []edit{{"cache/tables/wrap.go", "entry.Copy()", "entry.Value"}},
		test:  "TestWrap_EachCallerGetsAnExactPrivateCopy", in: "./cache/tables",
	},
	{
		name:  "tables: a result without a key is cached",
		edits: []edit{{"cache/tables/entry.go", "d.coversInserts() || read.nonZero", "true"}},
		test:  "TestWrap_PassesOnWhatIsNotCached", in: "./cache/tables",
	},
	{
		name:  "tables: a rule is skipped although its key has changed",
		edits: []edit{{"invalidation/feed/options.go", " && !slices.ContainsFunc(after.reads.names, mayDiffer)", ""}},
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
