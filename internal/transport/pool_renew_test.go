package transport_test

import (
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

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
