package redistest_test

import (
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestProxy_FreezeHoldsTraffic(t *testing.T) {
	for name, dir := range map[string]redistest.Direction{"requests": redistest.ToServer, "replies": redistest.ToClient} {
		t.Run(name, func(t *testing.T) {
			proxy, rdb, server := through(t)
			mustPing(t, rdb)
			key := server.Prefix(t) + "k"
			proxy.Freeze(dir)
			done := make(chan error, 1)
			go func() { done <- rdb.Incr(ctx, key).Err() }()
			proxy.Await(t, "held bytes", func(s redistest.Stats) bool { return s.Held[dir] > 0 })
			if dir == redistest.ToClient {
				wantValue(t, server, key, "1")
			} else {
				wantAbsent(t, server, key)
			}
			if err := short(rdb).Ping(ctx).Err(); !isTimeout(err) { // a new connection is frozen too
				t.Errorf("PING through a frozen proxy: %v", err)
			}
			proxy.Thaw()
			if err := <-done; err != nil {
				t.Error(err)
			}
			wantValue(t, server, key, "1")
			mustPing(t, rdb)
		})
	}
}

// TestProxy_FreezeDelaysDisconnect checks that the server sees a client's disconnect only after its earlier
// data, and only once the proxy is unfrozen.
func TestProxy_FreezeDelaysDisconnect(t *testing.T) {
	proxy, rdb, server := through(t)
	mustPing(t, rdb)
	key := server.Prefix(t) + "k"
	proxy.Freeze(redistest.ToServer)
	if err := short(rdb).Incr(ctx, key).Err(); !isTimeout(err) {
		t.Errorf("INCR through a frozen proxy: %v", err)
	}
	rdb.Close()
	proxy.Await(t, "the held command", func(s redistest.Stats) bool { return s.Held[redistest.ToServer] > 0 })
	if s := proxy.Stats(); s.Live != 1 {
		t.Errorf("the end was not held: %+v", s)
	}
	wantAbsent(t, server, key)
	proxy.Thaw()
	proxy.Await(t, "the end", func(s redistest.Stats) bool { return s.Live == 0 })
	redistest.Eventually(t, "the late command", func() bool { return server.Admin().Get(ctx, key).Val() == "1" })
}

func TestProxy_BlackHoleDropsTraffic(t *testing.T) {
	proxy, rdb, server := through(t)
	key := server.Prefix(t) + "k"
	idle, err := net.Dial("tcp", proxy.Addr()) // loses nothing
	if err != nil {
		t.Fatal(err)
	}
	defer idle.Close()
	mustPing(t, rdb)
	proxy.BlackHole()
	for range 2 { // on a live connection, then on a new one
		lost := proxy.Stats().Lost[redistest.ToServer]
		if err := short(rdb).Incr(ctx, key).Err(); !isTimeout(err) {
			t.Errorf("INCR into the black hole: %v", err)
		}
		proxy.Await(t, "lost bytes", func(s redistest.Stats) bool { return s.Lost[redistest.ToServer] > lost })
	}
	if s := proxy.Stats(); s.Live != 3 { // though the client has closed two of them
		t.Errorf("in the black hole: %+v", s)
	}
	if n := proxy.Heal(); n != 2 {
		t.Errorf("%d connections cut, want the 2 that lost bytes", n)
	}
	mustPing(t, rdb)
	wantAbsent(t, server, key)
	if _, err := io.WriteString(idle, "PING\r\n"); err != nil {
		t.Error(err)
	}
	idle.SetReadDeadline(time.Now().Add(slack))
	got := make([]byte, 7)
	if _, err := io.ReadFull(idle, got); err != nil || string(got) != "+PONG\r\n" {
		t.Errorf("the connection that lost nothing: %q, %v", got, err)
	}
}

func TestProxy_BlackHoleDropsPushes(t *testing.T) {
	proxy, rdb, server := through(t)
	channel := server.Prefix(t) + "c"
	sub := rdb.Subscribe(ctx, channel)
	defer sub.Close()
	if _, err := sub.Receive(ctx); err != nil {
		t.Fatal(err)
	}
	proxy.BlackHole()
	if n := server.Admin().Publish(ctx, channel, "lost").Val(); n != 1 {
		t.Fatalf("%d subscribers", n)
	}
	proxy.Await(t, "the lost message", func(s redistest.Stats) bool { return s.Lost[redistest.ToClient] > 0 })
	proxy.Heal()
	if msg, err := sub.Receive(ctx); err == nil {
		t.Errorf("received %v", msg)
	}
}

func TestProxy_DropReplyStillRunsCommand(t *testing.T) {
	for name, keepOpen := range map[string]bool{"and cut": false, "and keep open": true} {
		t.Run(name, func(t *testing.T) {
			proxy, rdb, server := through(t)
			mustPing(t, rdb)
			key := server.Prefix(t) + "k"
			proxy.DropReply(2, "incr", keepOpen)
			mustPing(t, rdb) // no match
			impatient := rdb
			if keepOpen {
				impatient = short(rdb)
			}
			for i := range 2 {
				err := impatient.Incr(ctx, key).Err()
				if err == nil || isTimeout(err) != keepOpen {
					t.Errorf("INCR %d: %v", i, err)
				}
			}
			proxy.Await(t, "two replies", func(s redistest.Stats) bool { return s.Dropped == 2 })
			wantValue(t, server, key, "2")
			if n, err := rdb.Incr(ctx, key).Result(); n != 3 || err != nil {
				t.Errorf("INCR = %d, %v; want 3", n, err)
			}
		})
	}
}

func TestProxy_DropReplyKeepOpenDropsWholeReply(t *testing.T) {
	proxy, _, server := through(t)
	key := server.Prefix(t) + "k"
	const size = 4 << 20 // many pieces
	mustSet(t, server, key, strings.Repeat("x", size))
	conn, err := net.Dial("tcp", proxy.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	proxy.DropReply(1, "GET", true)
	if _, err := io.WriteString(conn, "GET "+key+"\r\n"); err != nil {
		t.Fatal(err)
	}
	proxy.Await(t, "the whole reply", func(s redistest.Stats) bool { return s.Lost[redistest.ToClient] > size })
	if _, err := io.WriteString(conn, "PING\r\n"); err != nil {
		t.Fatal(err)
	}
	conn.SetReadDeadline(time.Now().Add(slack))
	got := make([]byte, 7)
	if _, err := io.ReadFull(conn, got); err != nil || string(got) != "+PONG\r\n" {
		t.Errorf("%q, %v", got, err)
	}
}

func TestProxy_DropReplyCanBeCanceled(t *testing.T) {
	proxy, rdb, _ := through(t)
	proxy.DropReply(1, "ping", false)
	proxy.DropReply(0, "", false)
	mustPing(t, rdb)
	if s := proxy.Stats(); s.Dropped != 0 {
		t.Errorf("%+v", s)
	}
}

func TestProxy_OnlyRestrictsFaults(t *testing.T) {
	proxy, rdb, server := through(t)
	channel := server.Prefix(t) + "c"
	proxy.Only("subscribe")
	sub := rdb.Subscribe(ctx, channel)
	defer sub.Close()
	if _, err := sub.Receive(ctx); err != nil {
		t.Fatal(err)
	}
	mustPing(t, rdb)

	proxy.Freeze(redistest.ToClient)
	rdb.Publish(ctx, channel, "held")
	proxy.Await(t, "the held message", func(s redistest.Stats) bool { return s.Held[redistest.ToClient] > 0 })
	mustPing(t, rdb)
	proxy.Thaw()
	if msg, err := sub.ReceiveMessage(ctx); err != nil || msg.Payload != "held" {
		t.Errorf("%v, %v", msg, err)
	}

	proxy.Delay(redistest.ToClient, time.Hour)
	mustPing(t, rdb)
	proxy.Delay(redistest.ToClient, 0)
	proxy.BlackHole()
	mustPing(t, rdb)
	if n := proxy.Heal(); n != 0 {
		t.Errorf("%d cut, but nothing was lost", n)
	}
	if n := proxy.Cut(); n != 1 {
		t.Errorf("%d cut, want the subscription alone", n)
	}
	proxy.Only("")
	if n := proxy.Cut(); n == 0 {
		t.Error("none cut, want the connections for commands")
	}
}

func TestProxy_AwaitTimesOut(t *testing.T) {
	defer redistest.ShortenPatience(20 * time.Millisecond)()
	proxy := redistest.NewProxy(t, "127.0.0.1:1")
	f := new(fakeTB)
	out := f.run(func() { proxy.Await(f, "a miracle", func(redistest.Stats) bool { return false }) })
	if !f.failed || !strings.Contains(out, "a miracle") {
		t.Errorf("failed %v, %q", f.failed, out)
	}
}

// TestProxy_FaultsChangeDuringTraffic checks that switching all faults during traffic causes no data race and
// leaves no goroutine.
func TestProxy_FaultsChangeDuringTraffic(t *testing.T) {
	proxy, rdb, server := through(t)
	key := server.Prefix(t) + "k"
	stop := make(chan struct{})
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
					short(rdb).Incr(ctx, key)
				}
			}
		})
	}
	for range 30 {
		proxy.Freeze(redistest.ToClient)
		proxy.Delay(redistest.ToServer, time.Millisecond)
		proxy.DelayMatching("incr", time.Millisecond)
		proxy.DropReply(1, "incr", true)
		proxy.Thaw()
		passed := proxy.Stats().Passed[redistest.ToClient]
		proxy.Await(t, "traffic", func(s redistest.Stats) bool { return s.Passed[redistest.ToClient] > passed })
		proxy.BlackHole()
		proxy.Freeze(redistest.ToServer)
		proxy.Heal()
		proxy.Cut()
		proxy.Refuse(true)
		proxy.Refuse(false)
		proxy.Thaw()
	}
	close(stop)
	wg.Wait()
	mustPing(t, rdb)
	proxy.Freeze(redistest.ToClient) // the test ends with a live connection and all faults active
	proxy.BlackHole()
}
