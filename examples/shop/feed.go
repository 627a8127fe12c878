package main

import (
	"context"
	"errors"

	"github.com/go-nearside/nearside/invalidation/pgfeed"
)

// follow invalidates the products that are changed externally: through psql, by a migration, or by an
// instance killed between its commit and Invalidate. stop ends the feed, and failed receives its fatal error.
func (c *catalog) follow(config config, tel *telemetry) (stop func(), failed <-chan error, err error) {
	feed, err := pgfeed.New(pgfeed.Config{ConnString: config.databaseURL, Slot: "shop", Logger: config.log, Telemetry: tel.Providers})
	if err != nil {
		return nil, nil, errors.Join(errors.New("-feed requires a PostgreSQL DATABASE_URL"), err)
	}
	pgfeed.Keys(feed, "product", c.cache, func(r pgfeed.Row) (int64, error) { return r.Int64("id") })
	pgfeed.Tags(feed, "product", c.client, func(r pgfeed.Row) ([]string, error) {
		category, err := r.Text("category") // called for the old and the new row
		return []string{categoryTag(category)}, err
	})
	ctx, cancel := context.WithCancel(context.Background())
	ended, failure := make(chan struct{}), make(chan error, 1)
	go func() {
		defer close(ended)
		if err := feed.Run(ctx); err != nil {
			failure <- err
		}
	}()
	return func() {
		cancel()
		<-ended
	}, failure, nil
}
