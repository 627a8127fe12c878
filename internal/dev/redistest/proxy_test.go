package redistest_test

import (
	"bytes"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

const slack = 10 * time.Second // far more than anything that is not held takes

// through returns a proxy to the shared server, and a client for it without retries.
func through(t *testing.T) (*redistest.Proxy, *redis.Client, *redistest.Server) {
	t.Helper()
	server := redistest.Shared(t)
	proxy := redistest.NewProxy(t, server.Addr())
	rdb := server.Client(t, func(o *redis.Options) {
		o.Addr, o.MaxRetries, o.ReadTimeout = proxy.Addr(), -1, slack
	})
	return proxy, rdb, server
}

// short returns a clone of rdb with a short timeout.
func short(rdb *redis.Client) *redis.Client { return rdb.WithTimeout(60 * time.Millisecond) }

func isTimeout(err error) bool {
	var timeout net.Error
	return errors.As(err, &timeout) && timeout.Timeout()
}

func mustPing(t *testing.T, rdb *redis.Client) {
	t.Helper()
	if err := rdb.Ping(ctx).Err(); err != nil {
		t.Fatal(err)
	}
}

func TestProxy_ForwardsAndCountsBytes(t *testing.T) {
	proxy, rdb, server := through(t)
	key := server.Prefix(t) + "k"
	big := strings.Repeat("0123456789abcdef", 1<<16)
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for range 4 {
				if err := rdb.Set(ctx, key, big, 0).Err(); err != nil {
					t.Error(err)
				}
				if got, err := rdb.Get(ctx, key).Result(); got != big || err != nil {
					t.Errorf("%d bytes came back, %v", len(got), err)
				}
			}
		})
	}
	wg.Wait()
	s := proxy.Stats()
	const most = 32<<20 + 1<<20
	for _, dir := range []redistest.Direction{redistest.ToServer, redistest.ToClient} {
		if n := s.Passed[dir]; n < 32<<20 || n > most || s.Held[dir] != 0 || s.Lost[dir] != 0 {
			t.Errorf("direction %d: %+v", dir, s)
		}
	}
	if s.Live < 1 || s.Live > 8 || s.Accepted != s.Live {
		t.Errorf("connections: %+v", s)
	}
	rdb.Close()
	proxy.Await(t, "the end of all connections", func(s redistest.Stats) bool { return s.Live == 0 })
}

func TestProxy_PropagatesDisconnects(t *testing.T) {
	server := redistest.Start(t)
	proxy := redistest.NewProxy(t, server.Addr())
	conn, err := net.Dial("tcp", proxy.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	proxy.Await(t, "the connection", func(s redistest.Stats) bool { return s.Live == 1 })
	server.Kill(t)
	conn.SetReadDeadline(time.Now().Add(slack))
	if n, err := conn.Read(make([]byte, 1)); n != 0 || isTimeout(err) || err == nil {
		t.Errorf("read %d, %v after the server's end", n, err)
	}
	// With no server behind it, a connection is taken and then ends.
	conn, err = net.Dial("tcp", proxy.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetReadDeadline(time.Now().Add(slack))
	if _, err := conn.Read(make([]byte, 1)); isTimeout(err) || err == nil {
		t.Errorf("read: %v without a server", err)
	}
}

func TestProxy_DelayPostponesTraffic(t *testing.T) {
	const d = 80 * time.Millisecond
	for name, dir := range map[string]redistest.Direction{"requests": redistest.ToServer, "replies": redistest.ToClient} {
		t.Run(name, func(t *testing.T) {
			proxy, rdb, server := through(t)
			mustPing(t, rdb)
			key := server.Prefix(t) + "k"
			proxy.Delay(dir, d)
			began := time.Now()
			if err := rdb.Incr(ctx, key).Err(); err != nil || time.Since(began) < d {
				t.Errorf("%v after %v, want %v", err, time.Since(began), d)
			}

			proxy.Delay(dir, time.Hour)
			done := make(chan error, 1)
			go func() { done <- rdb.Incr(ctx, key).Err() }()
			proxy.Await(t, "delayed bytes", func(s redistest.Stats) bool { return s.Held[dir] > 0 })
			want := "2" // a delayed reply is that of an executed command
			if dir == redistest.ToServer {
				want = "1"
			}
			wantValue(t, server, key, want)
			proxy.Delay(dir, 0) // releases the delayed data
			if err := <-done; err != nil {
				t.Error(err)
			}
			wantValue(t, server, key, "2")
			mustPing(t, rdb)
		})
	}
}

// A stream stays in order, and is delayed once rather than once per chunk.
func TestProxy_DelayKeepsRateAndOrder(t *testing.T) {
	const d, pieces = 100 * time.Millisecond, 50
	echo := echoServer(t)
	proxy := redistest.NewProxy(t, echo)
	conn, err := net.Dial("tcp", proxy.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	proxy.Delay(redistest.ToServer, d)
	proxy.Delay(redistest.ToClient, d)
	began := time.Now()
	var want []byte
	for i := range pieces {
		want = append(want, byte(i))
		if _, err := conn.Write([]byte{byte(i)}); err != nil {
			t.Fatal(err)
		}
		// Write each piece after the proxy has received the previous one, so that they stay separate.
		proxy.Await(t, "a piece", func(s redistest.Stats) bool {
			return s.Held[0]+s.Passed[0] == int64(i+1)
		})
	}
	got := make([]byte, pieces)
	conn.SetReadDeadline(began.Add(slack))
	if _, err := io.ReadFull(conn, got); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("%v, %v", got, err)
	}
	if took := time.Since(began); took < 2*d || took > pieces*d/2 {
		t.Errorf("took %v", took)
	}
}

// echoServer starts a server that echoes its input.
func echoServer(t *testing.T) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			wg.Go(func() {
				defer conn.Close()
				io.Copy(conn, conn)
			})
		}
	})
	t.Cleanup(func() {
		listener.Close()
		wg.Wait()
	})
	return listener.Addr().String()
}

func TestProxy_DelayMatchingAffectsOnlyMatches(t *testing.T) {
	proxy, rdb, server := through(t)
	mustPing(t, rdb)
	key := server.Prefix(t) + "k"
	mustSet(t, server, key, "v")
	proxy.DelayMatching("del\r\n", time.Hour)
	proxy.DelayMatching("ping", time.Hour)
	proxy.DelayMatching("ping", 0)
	done := make(chan error, 1)
	go func() { done <- rdb.Del(ctx, key).Err() }()
	proxy.Await(t, "the delayed request", func(s redistest.Stats) bool { return s.Held[redistest.ToServer] > 0 })
	if got, err := rdb.Get(ctx, key).Result(); got != "v" || err != nil { // on another connection
		t.Errorf("GET = %q, %v", got, err)
	}
	mustPing(t, rdb)
	proxy.DelayMatching("del\r\n", 0)
	if err := <-done; err != nil {
		t.Error(err)
	}
	wantAbsent(t, server, key)
}

func TestProxy_DelayMatchingHoldsLaterData(t *testing.T) {
	proxy := redistest.NewProxy(t, echoServer(t))
	conn, err := net.Dial("tcp", proxy.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetReadDeadline(time.Now().Add(slack))
	got := make([]byte, 5)
	send := func(text string, ok func(redistest.Stats) bool) {
		t.Helper()
		if _, err := io.WriteString(conn, text); err != nil {
			t.Fatal(err)
		}
		proxy.Await(t, text, ok)
	}
	proxy.DelayMatching("slow", time.Hour)
	// The match spans two chunks, the first of which has already been forwarded.
	send("sl", func(s redistest.Stats) bool { return s.Passed[redistest.ToServer] == 2 })
	send("ow", func(s redistest.Stats) bool { return s.Held[redistest.ToServer] == 2 })
	send("x", func(s redistest.Stats) bool { return s.Held[redistest.ToServer] == 3 })
	if _, err := io.ReadFull(conn, got[:2]); err != nil || string(got[:2]) != "sl" {
		t.Fatalf("%q, %v", got[:2], err)
	}
	if s := proxy.Stats(); s.Passed[redistest.ToServer] != 2 {
		t.Errorf("overtaken: %+v", s)
	}
	proxy.DelayMatching("slow", 0)
	if _, err := io.ReadFull(conn, got[2:]); err != nil || string(got) != "slowx" {
		t.Errorf("%q, %v", got, err)
	}
	// Bytes that have matched do not match again.
	proxy.DelayMatching("slow", time.Hour)
	send("y", func(s redistest.Stats) bool { return s.Passed[redistest.ToServer] == 6 })
}

func TestProxy_CutClosesConnections(t *testing.T) {
	proxy, rdb, _ := through(t)
	mustPing(t, rdb)
	proxy.Freeze(redistest.ToClient)
	done := make(chan error, 1)
	go func() { done <- rdb.Ping(ctx).Err() }()
	proxy.Await(t, "a reply in transit", func(s redistest.Stats) bool { return s.Held[redistest.ToClient] > 0 })
	if n := proxy.Cut(); n != 1 {
		t.Errorf("%d cut, want 1", n)
	}
	if err := <-done; err == nil || isTimeout(err) {
		t.Errorf("the cut connection says %v", err)
	}
	if s := proxy.Stats(); s.Live != 0 || s.Held != [2]int64{} || s.Lost[redistest.ToClient] == 0 {
		t.Errorf("after the cut: %+v", s)
	}
	proxy.Thaw()
	mustPing(t, rdb) // new ones live
	if n := proxy.Cut() + proxy.Cut(); n != 1 {
		t.Errorf("%d cut, want 1", n)
	}
}

func TestProxy_RefuseRejectsNewConnections(t *testing.T) {
	proxy, rdb, server := through(t)
	mustPing(t, rdb)
	proxy.Refuse(true)
	mustPing(t, rdb) // live ones stay
	fresh := server.Client(t, func(o *redis.Options) { o.Addr, o.MaxRetries = proxy.Addr(), -1 })
	if err := fresh.Ping(ctx).Err(); err == nil || isTimeout(err) {
		t.Errorf("a new connection says %v", err)
	}
	if s := proxy.Stats(); s.Refused == 0 || s.Live != 1 {
		t.Errorf("%+v", s)
	}
	proxy.Refuse(false)
	mustPing(t, fresh)
}
