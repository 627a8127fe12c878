package streamfeed

import (
	"cmp"
	"context"
	"fmt"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/option"
	"github.com/go-nearside/nearside/internal/transport"
)

// tableField names the table in an entry.
const tableField = "table"

// Change is a changed row for Add.
type Change struct {
	Table string
	Row   map[string]string // the columns that the feed's rules need; empty means every row of the table
}

// Add appends changes to a stream and trims it to approximately length entries (100,000 if length is
// 0). After an error, some changes may have been added; it is safe to add them all again.
func Add(ctx context.Context, rdb redis.UniversalClient, stream string, length int64, changes ...Change) error {
	if err := transport.Validate(rdb); err != nil {
		return fmt.Errorf("streamfeed: add to %.100s: %w", stream, err)
	}
	pipe := rdb.Pipeline()
	for _, c := range changes {
		if c.Table == "" {
			return fmt.Errorf("streamfeed: add to %.100s: %w", stream, option.Refuse("Change.Table", `""`, "name the table"))
		}
		values := make([]string, 0, 2+2*len(c.Row))
		values = append(values, tableField, c.Table)
		for column, value := range c.Row {
			values = append(values, column, value)
		}
		pipe.XAdd(ctx, &redis.XAddArgs{Stream: stream, MaxLen: cmp.Or(length, 100_000), Approx: true, Values: values})
	}
	if pipe.Len() == 0 {
		return nil
	}
	if err := execute(ctx, rdb, pipe); err != nil {
		return fmt.Errorf("streamfeed: add to %.100s: %w", stream, err)
	}
	return nil
}
