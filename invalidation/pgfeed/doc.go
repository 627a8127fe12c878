// Package pgfeed invalidates cached rows when they change in PostgreSQL, using logical replication.
//
//	f, err := pgfeed.New(pgfeed.Config{ConnString: dsn, Slot: "shop"})
//	pgfeed.Keys(f, "products", products, func(r pgfeed.Row) (int64, error) { return r.Int64("id") })
//	go func() { failed <- f.Run(ctx) }() // in each instance
//
// It is a separate module and needs PostgreSQL 14 or later with wal_level = logical and a max_slot_wal_keep_size.
// Package feed documents the guarantees. For setup, removal and WAL retention, see
// https://github.com/go-nearside/nearside/blob/main/docs/postgresql.md.
//
// # Multiple instances
//
// One instance reads the slot at a time. Another takes over within two seconds if it exits, or ten
// if its host disappears or it cannot reach Redis.
//
// An instance with more rules takes the slot from one with fewer, and first invalidates the caches
// that were not covered. The checkpoint is stored in Redis, in a cache named "feed " plus the slot.
// [cache.Client.Check] reports two services that share a slot.
package pgfeed
