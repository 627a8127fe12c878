package cache_test

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
)

// lossyConn discards the reads for which drop returns true.
type lossyConn struct {
	net.Conn
	drop func(data []byte) bool
}

func (c lossyConn) Read(p []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(p); err != nil || !c.drop(p[:n]) {
			return n, err
		}
	}
}

// dialLossy is like dialFake, with connections that discard some reads.
func dialLossy(t *testing.T, server *miniredis.Miniredis, drop func(data []byte) bool) *redis.Client {
	rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1", Dialer: func(context.Context, string, string) (net.Conn, error) {
		conn, err := server.Dial()
		return lossyConn{conn, drop}, err
	}})
	t.Cleanup(func() { _ = rdb.Close() })
	return rdb
}

func isMessage(data []byte) bool { return bytes.Contains(data, []byte("\r\nmessage\r\n")) }

// Fake time checks the documented bound exactly. The history test must allow for a busy machine.
func TestBus_LostMessageIsDetectedWithinThreeHeartbeats(t *testing.T) {
	const heartbeat, key = 500 * time.Millisecond, "the-lost-key"
	for name, lost := range map[string]string{"one message": key, "all messages": ""} {
		for _, phase := range []time.Duration{time.Millisecond, heartbeat / 2, heartbeat - time.Millisecond} {
			t.Run(fmt.Sprint(name, " at ", phase), func(t *testing.T) {
				inFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, _ func() *cache.Client) {
					var losing atomic.Bool
					lossy := dialLossy(t, server, func(data []byte) bool {
						return losing.Load() && isMessage(data) && bytes.Contains(data, []byte(lost))
					})
					db := &source{rows: map[string]string{key: v1}}
					s := setup{loader: db.load}
					withHeartbeat(heartbeat)(&s)
					writer, reader := openInstance(t, dialFake(t, server), s), openInstance(t, lossy, s)
					defer writer.client.Close()
					defer reader.client.Close()
					time.Sleep(4*heartbeat + phase)
					reader.mustGet(t, key, v1)
					synctest.Wait()

					losing.Store(true)
					db.put(key, v2)
					mustDo(t, writer.Invalidate(t.Context(), key))
					synctest.Wait()
					reader.mustGetFrom(t, key, v1, cache.TierLocal) // the message was lost
					time.Sleep(3 * heartbeat)
					synctest.Wait()
					reader.mustGet(t, key, v2)
				})
			})
		}
	}
}

// Fake time is required: on a busy machine, pause detection would also discard the entry.
func TestBus_EntryExpiresAfterOneHeartbeatWhileDown(t *testing.T) {
	const heartbeat = 500 * time.Millisecond
	inFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, _ func() *cache.Client) {
		db := &source{rows: map[string]string{"k": v1}}
		s := setup{loader: db.load}
		withHeartbeat(heartbeat)(&s)
		lossy := dialLossy(t, server, isMessage)
		writer, reader := openInstance(t, dialFake(t, server), s), openInstance(t, lossy, s)
		defer writer.client.Close()
		defer reader.client.Close()
		time.Sleep(4 * heartbeat)
		writer.mustGet(t, "k", v1)
		synctest.Wait()
		reader.mustGetFrom(t, "k", v1, cache.TierRedis)

		db.put("k", v2)
		mustDo(t, writer.Invalidate(t.Context(), "k"))
		time.Sleep(heartbeat / 2)
		reader.mustGetFrom(t, "k", v1, cache.TierLocal)
		time.Sleep(heartbeat / 2)
		reader.mustGet(t, "k", v2)
	})
}
