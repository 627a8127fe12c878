package faults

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
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// dialLossy is like DialFake, with connections that discard some reads.
func dialLossy(t *testing.T, server *miniredis.Miniredis, drop func(data []byte) bool) *redis.Client {
	rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1", Dialer: func(context.Context, string, string) (net.Conn, error) {
		conn, err := server.Dial()
		return LossyConn{Conn: conn, Drop: drop}, err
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
				InFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, _ func() *cache.Client) {
					var losing atomic.Bool
					lossy := dialLossy(t, server, func(data []byte) bool {
						return losing.Load() && isMessage(data) && bytes.Contains(data, []byte(lost))
					})
					db := &Source{Rows: map[string]string{key: V1}}
					s := Setup{Loader: db.Load}
					WithHeartbeat(heartbeat)(&s)
					writer, reader := OpenInstance(t, DialFake(t, server), s), OpenInstance(t, lossy, s)
					defer writer.Client.Close()
					defer reader.Client.Close()
					time.Sleep(4*heartbeat + phase)
					reader.MustGet(t, key, V1)
					synctest.Wait()

					losing.Store(true)
					db.Put(key, V2)
					MustDo(t, writer.Invalidate(t.Context(), key))
					synctest.Wait()
					reader.MustGetFrom(t, key, V1, cache.TierLocal) // the message was lost
					synctest.Sleep(3 * heartbeat)
					reader.MustGet(t, key, V2)
				})
			})
		}
	}
}

// Fake time is required: on a busy machine, pause detection would also discard the entry.
func TestBus_EntryExpiresAfterOneHeartbeatWhileDown(t *testing.T) {
	const heartbeat = 500 * time.Millisecond
	InFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, _ func() *cache.Client) {
		db := &Source{Rows: map[string]string{"k": V1}}
		s := Setup{Loader: db.Load}
		WithHeartbeat(heartbeat)(&s)
		lossy := dialLossy(t, server, isMessage)
		writer, reader := OpenInstance(t, DialFake(t, server), s), OpenInstance(t, lossy, s)
		defer writer.Client.Close()
		defer reader.Client.Close()
		time.Sleep(4 * heartbeat)
		writer.MustGet(t, "k", V1)
		synctest.Wait()
		reader.MustGetFrom(t, "k", V1, cache.TierRedis)

		db.Put("k", V2)
		MustDo(t, writer.Invalidate(t.Context(), "k"))
		time.Sleep(heartbeat / 2)
		reader.MustGetFrom(t, "k", V1, cache.TierLocal)
		time.Sleep(heartbeat / 2)
		reader.MustGet(t, "k", V2)
	})
}
