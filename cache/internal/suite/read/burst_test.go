//go:build !race

package read

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// The burst takes many read budgets, both in the transport's queue and in that of the Go scheduler.
func TestBurst_DoesNotReachTheLoader_Long(t *testing.T) {
	redistest.Slow(t)
	const callers = 100_000
	server := redistest.Start(t)
	writer := Open(t, server.Client(t), cache.Config{ReadBudget: Patience, WriteBudget: Patience})
	_, err := MustNew(t, writer, "row", LoadText[int], cache.Policy{TTL: time.Hour, LocalTTL: cache.Off}).GetMany(t.Context(), Numbers(0, callers))
	MustDo(t, err)
	AwaitIdle(t, writer)

	reader := Open(t, server.Client(t), cache.Config{ReadBudget: 250 * time.Millisecond})
	rows := MustNew(t, reader, "row", LoadText[int], cache.Policy{TTL: time.Hour})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var wg sync.WaitGroup
	var failed atomic.Int64
	begin := make(chan struct{})
	for key := range callers {
		wg.Go(func() {
			<-begin
			if _, err := rows.Get(ctx, key); err != nil {
				failed.Add(1)
			}
		})
	}
	close(begin)
	wg.Wait()
	if s := rows.Stats(); failed.Load() != 0 || s.RedisHits != callers {
		t.Errorf("%d reads failed, %d hit Redis and %d were loaded; errors: %v", failed.Load(), s.RedisHits, s.Loads, reader.Stats().RedisErrors)
	}
}
