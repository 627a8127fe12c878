package transport_test

import (
	"context"
	"net"
	"sync"
	"testing"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
)

// memoryServer is a Redis for tests in fake time. Importing cachetest instead would compile the whole cache a second
// time, against this package with its test files.
type memoryServer struct {
	t      *testing.T
	server *miniredis.Miniredis

	mu    sync.Mutex
	conns []net.Conn // guarded by mu
}

func newMemoryServer(t *testing.T) *memoryServer {
	s := &memoryServer{t: t, server: miniredis.NewMiniRedis()}
	t.Cleanup(s.server.Close)
	t.Cleanup(s.cut)
	return s
}

// client returns a client that is closed when the test ends.
func (s *memoryServer) client() *redis.Client {
	rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1", Dialer: s.dial, DialerRetries: 1, MaxRetries: -1})
	s.t.Cleanup(func() { rdb.Close() })
	return rdb
}

func (s *memoryServer) dial(context.Context, string, string) (net.Conn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	conn, err := s.server.Dial()
	if err != nil {
		return nil, err
	}
	s.conns = append(s.conns, conn)
	return conn, nil
}

// cut closes all connections.
func (s *memoryServer) cut() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, conn := range s.conns {
		conn.Close()
	}
	s.conns = nil
}
