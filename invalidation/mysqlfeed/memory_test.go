//go:build !race

package mysqlfeed_test

import (
	"runtime"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/mysqltest"
	"github.com/go-nearside/nearside/invalidation/mysqlfeed"
)

func TestHugeTransaction_UsesBoundedMemory_Long(t *testing.T) {
	w := newSerialWorld(t)
	w.SQL(t, "CREATE TABLE digits (n INT); INSERT INTO digits VALUES (0), (1), (2), (3), (4), (5), (6), (7), (8), (9)")
	heap := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	p := w.process(t)
	samples := make(chan int64, 100)
	rows := 0
	p.start(t, mysqlfeed.Config{}, func(f *mysqlfeed.Feed) {
		mysqlfeed.Tags(f, "products", p.client, func(mysqlfeed.Row) ([]string, error) {
			if rows++; rows%99_000 == 0 {
				samples <- heap()
			}
			return nil, nil
		})
	})
	changes := []string{`INSERT INTO products SELECT 3 + a.n + 10*b.n + 100*c.n + 1000*d.n + 10000*e.n + 100000*f.n, REPEAT('x', 100)
		FROM digits a, digits b, digits c, digits d, digits e, digits f`}
	if !mysqltest.MariaDB() {
		changes = append(changes, "SET binlog_transaction_compression = ON; DELETE FROM products")
	}
	for _, change := range changes {
		before, peak := heap(), int64(0)
		if p.change(t, change); len(samples) != 10 {
			t.Fatalf("%d samples, want 10", len(samples))
		}
		for range 10 {
			peak = max(peak, <-samples-before)
		}
		if t.Logf("the heap grew by %d MB", peak>>20); peak > 32<<20 { // the rows are 110 MB
			t.Error("the limit is 32 MB")
		}
	}
}
