package transport_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/faketime"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/transport"
)

// The replaced server keeps running, so only the renewal ends its connections.
func TestRenew_ReplacesAConnectionThatIsInUse(t *testing.T) {
	t.Parallel()
	before, after := redistest.Start(t), redistest.Start(t)
	address := redistest.NewProxy(t, before.Addr())
	r := newRunner(t, before.Client(t, func(o *redis.Options) { o.Addr, o.ReadTimeout = address.Addr(), time.Minute }), time.Minute)
	blocked := make(chan error)
	go func() { blocked <- r.Do(background, transport.NewCommand(background, "blpop", "list", 0)) }()
	eventually(t, "the blocked command", func() bool {
		return transport.InfoField(before.Admin().Info(background, "clients").Val(), "blocked_clients") == "1"
	})
	address.Lead(after.Addr())
	r.Renew()
	if err := before.Admin().RPush(background, "list", "item").Err(); err != nil {
		t.Fatal(err)
	}
	if err := <-blocked; err != nil {
		t.Fatalf("the command in flight failed: %v", err)
	}
	if err := r.Do(background, transport.NewCommand(background, "set", "key", "value")); err != nil {
		t.Fatal(err)
	}
	if got := after.Admin().Get(background, "key").Val(); got != "value" {
		t.Errorf("the new server has %q, so the write went to the replaced one", got)
	}
}

// The application's pipelines are in progress during the renewal, so their connections stay with the demoted primary.
func TestRenew_PipelinesAvoidTheConnectionsThatItMissed(t *testing.T) {
	t.Parallel()
	demoted, promoted := redistest.Start(t), redistest.Start(t)
	address := redistest.NewProxy(t, demoted.Addr())
	rdb := demoted.Client(t, func(o *redis.Options) { o.Addr, o.PipelinePoolSize = address.Addr(), 2 })
	r := newRunner(t, rdb, 10*time.Second)
	mustDo(t, r, transport.NewCommand(background, "set", "key", "old"))
	release := redistest.ExhaustPipelinePool(t, rdb)

	address.Lead(promoted.Addr())
	if err := demoted.Admin().ReplicaOf(background, "127.0.0.1", "0").Err(); err != nil {
		t.Fatal(err)
	}
	mustDo(t, r, transport.NewCommand(background, "set", "key", "new"))
	release()

	r.EndRoleChecks()
	get := transport.NewCommand(background, "get", "key")
	if err := r.Do(background, get, transport.NewCommand(background, "ping")); err != nil || get.Val() != "new" {
		t.Errorf("a pipeline read %v, %v; want the value of the new primary", get.Val(), err)
	}
}

// The address may keep leading to a replica, which the application may be using for reads.
func TestRenew_RateIsLimitedOnAReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var refusals atomic.Int64
		rdb := faketime.Distant(t, newMemoryServer(t).client(), 0)
		rdb.AddHook(replicaHook{&refusals})
		r := newRunner(t, rdb, time.Second)
		const calls = 100
		for range calls {
			checkClass(t, doOne(r, transport.NewCommand(background, "incr", "k")), transport.ReadOnly)
			time.Sleep(20 * time.Millisecond)
		}
		if n := r.Renewals(); n != 4 || refusals.Load() != calls+4 { // each renewal repeats one call
			t.Errorf("%d renewals and %d commands in two seconds, want 4 and %d", n, refusals.Load(), calls+4)
		}
	})
}

// The application keeps one connection, so the renewal cannot tell whether that leads to the old primary.
func TestRenew_RoleChecksEndAfterAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const trip = 10 * time.Millisecond
		rdb := faketime.Distant(t, newMemoryServer(t).client(), trip)
		rdb.AddHook(replicaHook{new(atomic.Int64)})
		defer borrow(t, rdb, 1)()
		r := newRunner(t, rdb, time.Second)
		checkClass(t, doOne(r, transport.NewCommand(background, "incr", "k")), transport.ReadOnly)

		for _, want := range []time.Duration{2 * trip, trip} {
			time.Sleep(40 * time.Second)
			began := time.Now()
			mustDo(t, r, transport.NewCommand(background, "ping"))
			if took := time.Since(began); took != want {
				t.Errorf("a command took %v, want %v", took, want)
			}
		}
	})
}

// replicaHook refuses INCR as a replica does.
type replicaHook struct{ refusals *atomic.Int64 }

func (replicaHook) DialHook(next redis.DialHook) redis.DialHook { return next }

func (replicaHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

func (h replicaHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if cmd.Name() != "incr" {
			return next(ctx, cmd)
		}
		h.refusals.Add(1)
		return transport.ScriptError("READONLY You can't write against a read only replica.")
	}
}
