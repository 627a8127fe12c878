package operate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	miniserver "github.com/alicebob/miniredis/v2/server"
	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

func TestStartup_WarmUpStaysInTheLocalTier_Long(t *testing.T) {
	for _, busyFleet := range []bool{false, true} {
		for offset := range 5 { // relative to the heartbeats of the other process
			t.Run(fmt.Sprint("busy fleet ", busyFleet, ", offset ", offset), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					server := NewFake(t)
					openCache := func(name string) *cache.Cache[int, string] {
						client, err := cache.Open(DialFake(t, server), cache.Config{})
						MustDo(t, err)
						t.Cleanup(func() { client.Close() })
						return MustNew(t, client, name, LoadText[int], cache.Policy{TTL: time.Hour})
					}
					var writer sync.WaitGroup
					defer writer.Wait()
					if other := openCache("other"); busyFleet {
						writer.Go(func() {
							for key := range 200 {
								time.Sleep(33 * time.Millisecond)
								_ = other.Invalidate(t.Context(), key)
							}
						})
					}
					time.Sleep(2*time.Second + time.Duration(1+offset*100)*time.Millisecond)
					loaded, set := openCache("loaded"), openCache("set")
					_, err := loaded.GetMany(t.Context(), Numbers(0, 200))
					MustDo(t, errors.Join(err, set.Set(t.Context(), 0, V1)))
					time.Sleep(3 * time.Second)
					for c, keys := range map[*cache.Cache[int, string]]int{loaded: 200, set: 1} {
						if _, err := c.GetMany(t.Context(), Numbers(0, keys)); c.Stats().LocalHits != uint64(keys) || err != nil {
							t.Errorf("%s: %d of %d keys stayed: %v, gaps %v", c.Name(), c.Stats().LocalHits, keys, err, c.Client().Bus().Health().Gaps)
						}
					}
				})
			})
		}
	}
}

func TestStartup_ReadWaitsForASlowSubscription(t *testing.T) {
	const delay = 50 * time.Millisecond
	InFakeWorld(t, func(t *testing.T, w *World) {
		dial := w.Fake.Client().Options().Dialer
		slow := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1", Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := dial(ctx, network, addr)
			return LossyConn{Conn: conn, Drop: func(data []byte) (drop bool) {
				if bytes.Contains(data, []byte("\r\nsubscribe\r\n")) {
					time.Sleep(delay)
				}
				return false
			}}, err
		}})
		defer slow.Close()
		s := Setup{Config: cache.Config{ReadBudget: Patience, WriteBudget: Patience}, Loader: w.Load}
		WithHeartbeat(SlowHeartbeat)(&s)
		began := time.Now()
		i := OpenInstance(t, slow, s)
		defer i.Client.Close()
		keys := Bulk("k", 200)
		for range 2 {
			_, err := i.GetMany(t.Context(), keys)
			MustDo(t, err)
			synctest.Wait()
		}
		if took := time.Since(began); took < delay || took > delay+time.Millisecond { // the wait polls every millisecond
			t.Errorf("the reads took %v, want the %v of the subscription", took, delay)
		}
		if hits := i.Stats().LocalHits; hits != 200 {
			t.Errorf("%d of 200 keys stayed", hits)
		}
	})
}

// A user's short test can close its miniredis while the new client is still checking the server. miniredis then
// panics in some forms of INFO.
func TestStartup_MiniredisCanCloseDuringTheServerCheck(t *testing.T) {
	InFakeTime(t, func(t *testing.T, server *miniredis.Miniredis, _ func() *cache.Client) {
		rdb := DialFake(t, server)
		MustDo(t, rdb.Ping(t.Context()).Err()) // starts the server
		var held atomic.Int64
		server.Server().SetPreHook(func(_ *miniserver.Peer, name string, args ...string) bool {
			if name == "INFO" && !slices.Contains(args, "server") { // scripts ask for that section, and must not block
				held.Add(1)
				<-server.Ctx.Done() // until Close
			}
			return false
		})
		client, err := cache.Open(rdb, cache.Config{})
		MustDo(t, err)
		synctest.Wait()
		if n := held.Load(); n != 1 {
			t.Errorf("%d INFO commands are running, want 1", n)
		}
		server.Close()
		MustDo(t, client.Close())
	})
}
