// Package tables caches the functions of an existing data layer. Each function declares the tables that it reads, and a
// feed invalidates its results, so neither its callers nor the code that writes have to change:
//
//	set, err := tables.Open(redisURL, cache.Config{Namespace: "shop"})
//	s.UserByName = tables.Wrap(set, "user", s.userByName, tables.Result("users", "id", func(u *User) int64 { return u.ID }))
//	s.Orders = tables.Wrap(set, "orders", s.orders, tables.Key("orders", "user_id"))
//
//	f, err := pgfeed.New(pgfeed.Config{ConnString: dsn, Slot: "shop"})
//	err = set.Start(ctx, f)
//	defer set.Close()
//	handler = set.Middleware(handler)
//
// # Guarantees
//
//   - A caller gets what the function would return, as a private copy. Errors and nil pointers are never cached.
//   - With [Set.Middleware], or [Set.Read] and [Set.Write], a client sees the writes of its earlier requests on every instance.
//   - While Redis or the feed is down or behind, wrapped functions call the originals.
//
// Only those requests and jobs that are known to read get cached results; see [Wrap].
//
// The result of a function must depend only on its arguments, its context, its declared tables and the wrapped functions that it
// calls, and not on the clock. Audits report a function that breaks this rule in production and stop caching it, and
// cachetest.Verify finds it in your tests.
//
// See https://github.com/go-nearside/nearside/blob/main/docs/existing-service.md.
package tables
