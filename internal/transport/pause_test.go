package transport_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/transport"
)

func setKey(ctx context.Context, c *transport.Client, key, value string) error {
	set := transport.NewCommand(ctx, "set", key, value)
	if err := c.Do(ctx, set); err != nil {
		return err
	}
	return set.Err()
}

// checkName reads a key whose value is its name.
func checkName(ctx context.Context, c *transport.Client, key string) error {
	reads := make([]transport.Read, 1)
	if err := c.GetMany(ctx, []string{key}, 0, reads); err != nil {
		return err
	}
	if read := reads[0]; read.Value != key || read.Err != nil {
		return fmt.Errorf("%s = %q, %v", key, read.Value, read.Err)
	}
	return nil
}

// Redis pauses writes during a planned failover, and with them the rest of their pipeline, so reads must not share one.
func TestWith_ReadsSucceedWhileRedisPausesWrites(t *testing.T) {
	for name, start := range map[string]func(t *testing.T) (redis.UniversalClient, []*redistest.Server){
		"standalone": func(t *testing.T) (redis.UniversalClient, []*redistest.Server) {
			server := redistest.Start(t)
			return server.Client(t), []*redistest.Server{server}
		},
		"cluster": func(t *testing.T) (redis.UniversalClient, []*redistest.Server) {
			cluster := redistest.StartCluster(t)
			return cluster.Client(t), cluster.Nodes()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			rdb, servers := start(t)
			fill(t, rdb, "k", 16)
			read := open(t, rdb, ample/2)
			write := read.With(time.Minute)
			defer write.Close(ample)

			var callers sync.WaitGroup
			defer callers.Wait()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			repeat := func(call func() error) *atomic.Int64 {
				calls := new(atomic.Int64)
				callers.Go(func() {
					for ; ; calls.Add(1) {
						err := call()
						if ctx.Err() != nil {
							return
						}
						if err != nil {
							t.Error(err)
						}
					}
				})
				return calls
			}
			var readers, writers []*atomic.Int64
			for i := range 16 {
				readers = append(readers, repeat(func() error { return checkName(ctx, read, fmt.Sprint("k", i)) }))
				writers = append(writers, repeat(func() error { return setKey(ctx, write, fmt.Sprint("w", i), "v") }))
			}
			awaitProgress := func(callers []*atomic.Int64) {
				for _, calls := range callers {
					goal := calls.Load() + 5
					eventually(t, "further calls", func() bool { return calls.Load() >= goal })
				}
			}
			sendToAll := func(args ...any) {
				for _, server := range servers {
					if err := server.Admin().Do(ctx, args...).Err(); err != nil {
						t.Fatal(err)
					}
				}
			}

			for range 3 {
				awaitProgress(writers)
				sendToAll("client", "pause", time.Minute.Milliseconds(), "write")
				awaitProgress(readers)
				sendToAll("client", "unpause")
			}
		})
	}
}
