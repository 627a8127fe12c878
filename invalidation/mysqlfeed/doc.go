// Package mysqlfeed invalidates cached rows when they change in MySQL or MariaDB, by reading the binary log.
//
//	f, err := mysqlfeed.New(mysqlfeed.Config{DSN: dsn, Name: "shop"})
//	mysqlfeed.Keys(f, "products", products, func(r mysqlfeed.Row) (int64, error) { return r.Int64("id") })
//	go func() { failed <- f.Run(ctx) }() // in each instance
//
// It is a separate module and needs MySQL 8.0 or MariaDB 10.5, or later. Package feed documents the
// guarantees. For setup and limits, see https://github.com/go-nearside/nearside/blob/main/docs/mysql.md.
//
// # Multiple instances
//
// Of the instances with the same name and rules, the one that holds a named lock reads the log. Another takes
// over within two seconds if it exits, or about ten if its process or host freezes.
//
// Releases with different rules read the log side by side. Each cache has its own checkpoint in Redis, in a
// cache named "feed " plus the name, so a release invalidates only the caches that no feed has covered. The feed
// stores nothing in the database.
package mysqlfeed
