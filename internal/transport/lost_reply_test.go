package transport_test

import (
	"context"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/transport"
)

// clients are configurations in which go-redis would resend a command by default.
var clients = map[string]func(testing.TB, *redistest.Server, func(*redis.Options)) redis.UniversalClient{
	"defaults": func(t testing.TB, s *redistest.Server, via func(*redis.Options)) redis.UniversalClient {
		return s.Client(t, via)
	},
	"eager": func(t testing.TB, s *redistest.Server, via func(*redis.Options)) redis.UniversalClient {
		return s.Client(t, via, func(o *redis.Options) {
			o.MaxRetries, o.MinRetryBackoff, o.MaxRetryBackoff = 5, -1, -1
			o.ContextTimeoutEnabled = true
		})
	},
	"wrapped": func(t testing.TB, s *redistest.Server, via func(*redis.Options)) redis.UniversalClient {
		return wrapped{s.Client(t, via, func(o *redis.Options) {
			o.ReadTimeout, o.MinRetryBackoff, o.MaxRetryBackoff = 8*short, -1, -1
		})}
	},
}

// A script whose reply was lost has run. It must not run again, whatever the client's retry options are.
func TestLostReply_ScriptRunsOnce(t *testing.T) {
	redistest.Slow(t)
	server := redistest.Shared(t)
	for name, client := range clients {
		for _, shape := range shapes {
			t.Run(name+"/"+shape.name+"/cut", func(t *testing.T) {
				proxy, via := through(t, server)
				loseReplies(t, server, proxy, client(t, server, via), ample, shape, false, transport.Transport)
			})
			t.Run(name+"/"+shape.name+"/silent", func(t *testing.T) {
				proxy, via := through(t, server)
				budget := 4 * short
				if name == "wrapped" {
					budget = ample // ReadTimeout ends the read and leaves time for a resend
				}
				loseReplies(t, server, proxy, client(t, server, via), budget, shape, true, transport.Timeout)
			})
		}
	}
}

// A ClusterClient has its own retry loop.
func TestLostReply_ScriptRunsOnceOnCluster(t *testing.T) {
	redistest.Slow(t)
	server := startCluster(t)
	proxy, _ := through(t, server)
	client := redis.NewClusterClient(&redis.ClusterOptions{
		DisableIdentity: true,
		// The node would announce its own address, which bypasses the proxy.
		ClusterSlots: func(context.Context) ([]redis.ClusterSlot, error) {
			return []redis.ClusterSlot{{End: 16383, Nodes: []redis.ClusterNode{{Addr: proxy.Addr()}}}}, nil
		},
	})
	defer client.Close()
	for _, shape := range shapes {
		t.Run(shape.name, func(t *testing.T) {
			loseReplies(t, server, proxy, client, ample, shape, false, transport.Transport)
		})
	}
	t.Run("CROSSSLOT", func(t *testing.T) {
		checkClass(t, one("mget", "a", "b")(t, server), transport.Reply)
	})
}

// The resend after a closed connection finds no time to connect. The first attempt has run nevertheless.
func TestLostReply_StaysUnknownIfTheResendIsNotSent(t *testing.T) {
	server := redistest.Shared(t)
	proxy, via := through(t, server)
	const trip = 4 * short
	proxy.Delay(redistest.ToServer, trip)
	r, key := newRunner(t, server.Client(t, via), trip*5/2), server.Prefix(t)
	eventually(t, "a connection", func() bool { return r.Do(background, transport.NewCommand(background, "del", key)) == nil })
	proxy.DropReply(2, "del", false)
	var err error
	eventually(t, "the command is sent", func() bool {
		err = r.Do(background, transport.NewCommand(background, "del", key))
		return proxy.Stats().Dropped > 0
	})
	if !transport.Unknown(err) {
		t.Errorf("the outcome of %v is not unknown, although the command ran", err)
	}
}

// startCluster returns a cluster of one node that serves all slots.
func startCluster(t testing.TB) *redistest.Server {
	t.Helper()
	server := redistest.Start(t, "--cluster-enabled", "yes")
	admin(t, server, "cluster", "addslotsrange", 0, 16383)
	eventually(t, "a working cluster", func() bool {
		return server.Admin().Set(background, "x", "", 0).Err() == nil
	})
	return server
}

// loseReplies sends scripts whose replies are lost, and checks that each runs once.
func loseReplies(
	t *testing.T, server *redistest.Server, proxy *redistest.Proxy, rdb redis.UniversalClient, budget time.Duration,
	shape shape, silent bool, class transport.Class,
) {
	prefix := server.Prefix(t) + "{slot}"
	script := counter(prefix)
	longBudget, r := newRunner(t, rdb, ample), newRunner(t, rdb, budget)
	mustDo(t, longBudget, calls(script, shape.keys(prefix+"warm"))...)
	dropped := proxy.Stats().Dropped

	keys := shape.keys(prefix)
	proxy.DropReply(1, "evalsha", silent)
	commands := calls(script, keys)
	err := r.Do(background, commands...)
	checkClass(t, err, class)
	if !transport.Unknown(err) {
		t.Errorf("the outcome of %v is not unknown, although the scripts ran", err)
	}
	awaitNoneStuck(t, r) // any resend has happened by now
	if n := proxy.Stats().Dropped - dropped; n != 1 {
		t.Fatalf("%d replies were lost, want 1", n)
	}
	checkValues(t, server, "1", keys...)

	mustDo(t, longBudget, calls(script, keys)...)
	checkValues(t, server, "2", keys...)
}

// TestLostReply_InterruptedPipelineIsNotResent checks that no command of an interrupted pipeline is sent
// again, and that a missing reply is not reported as a result.
func TestLostReply_InterruptedPipelineIsNotResent(t *testing.T) {
	server := redistest.Shared(t)
	r := newRunner(t, server.Client(t), ample)
	prefix := server.Prefix(t)
	script := counter(prefix)
	mustDo(t, r, script.Command(background, prefix+"warm"))

	before := script.Command(background, prefix+"before")
	wrong := transport.NewCommand(background, "lpush", prefix+"before", "x")
	after := script.Command(background, prefix+"after")
	mustDo(t, r, before, wrong, transport.NewCommand(background, "quit"), after)
	checkClass(t, wrong.Err(), transport.WrongType)
	if transport.Unknown(wrong.Err()) {
		t.Errorf("%v has a reply and is unknown", wrong)
	}
	checkClass(t, after.Err(), transport.Transport)
	if !transport.Unknown(after.Err()) {
		t.Errorf("%v has no reply and is not unknown", after)
	}
	// go-redis also gives the connection's error to commands that were answered.
	if n, err := before.Int64(); err == nil && n != 1 || err != nil && !transport.Unknown(before.Err()) {
		t.Errorf("the command before the cut: %v, %v; want 1, or unknown", n, err)
	}
	checkValues(t, server, "1", prefix+"before")
	if n := server.Admin().Exists(background, prefix+"after").Val(); n != 0 {
		t.Error("the command after the cut was sent again")
	}
}

func TestUnknown_ExcludesRepliesAndSuccess(t *testing.T) {
	server := redistest.Shared(t)
	rdb := server.Client(t)
	if transport.Unknown(nil) {
		t.Error("a nil error is unknown")
	}
	if err := rdb.Get(background, server.Prefix(t)).Err(); err == nil || transport.Unknown(err) {
		t.Errorf("%v: an answer is unknown", err)
	}
	if err := rdb.Do(background, "no such command").Err(); err == nil || transport.Unknown(err) {
		t.Errorf("%v: an error reply is unknown", err)
	}
	ended, cancel := context.WithTimeout(background, time.Nanosecond)
	defer cancel()
	<-ended.Done()
	for _, err := range []error{ended.Err(), context.Canceled} {
		if !transport.Unknown(err) {
			t.Errorf("the outcome of %v is not unknown", err)
		}
	}
}
