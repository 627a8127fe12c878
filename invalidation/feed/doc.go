// Package feed invalidates caches through change data capture (CDC). It covers writes that never call
// Invalidate, such as an UPDATE in psql, a migration or a process that dies right after its commit.
//
// Packages pgfeed, mysqlfeed, kafkafeed and streamfeed provide the sources. [Keys] and [Tags] map changed
// rows to invalidations. Run the feed in every instance, and stop it before closing the caches:
//
//	f, err := pgfeed.New(pgfeed.Config{ConnString: dsn, Slot: "shop"})
//	feed.Keys(f, "products", products, func(r feed.Row) (int64, error) { return r.Int64("id") })
//	go func() { failed <- f.Run(ctx) }()
//
// # Guarantees
//
// Every committed change is invalidated at least once. A source advances only after Redis confirms the
// invalidations, so the feed resumes without loss after a failure of the process, Redis or the database.
// Until it catches up, changed rows stay stale. After 15 seconds of that, the caches reload their entries
// every few seconds, which loads the database. See [Stats].Lag and [Stats].CaughtUp.
//
// The feed invalidates whole caches when it cannot invalidate individual keys:
//
//   - more than 100,000 keys change in one batch;
//   - a table is truncated;
//   - a rule returns an error other than [ErrSkip], or needs a column or an old value that the source does
//     not provide;
//   - the source is new or has discarded unread changes.
//
// Several instances need Redis. While another process reads the feed, its caches in a client from
// cache.OpenLocal serve nothing.
//
// If a release changes what a rule's function returns, change its [Options].Version, because old instances
// may handle changes during the rollout.
//
// [Feed.Sync] waits until earlier writes have been invalidated. Package cache/tables writes the rules for you.
//
// See https://github.com/go-nearside/nearside/blob/main/docs/cdc.md for setup and monitoring.
//
// # For authors of sources
//
// An application needs only [Feed], [Keys], [Tags], their variants with [Options], [Stats],
// [ErrSkip], [ErrSetup] and the methods that read a [Row].
// The rest of the package is for adding a source, and is marked "For authors of sources". A [Source] passes rows to a
// [Batch] from its [Sink], and [New] turns it into a Feed. [Queue], [Backlog] and [Log] help with a database log.
package feed
