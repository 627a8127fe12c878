package redistest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
)

// Client returns a client that is closed when the test ends. It has the default timeouts and retries of
// go-redis, but sends only HELLO in its handshake. The options can override anything, including the address.
func (s *Server) Client(t testing.TB, options ...func(*redis.Options)) *redis.Client {
	t.Helper()
	opt := s.quiet()
	for _, set := range options {
		set(opt)
	}
	client := redis.NewClient(opt)
	t.Cleanup(func() { client.Close() })
	return client
}

// Admin returns the client for a test's own commands. It has no retries, and three-second timeouts that
// contexts can shorten. It survives restarts, and must not be closed.
func (s *Server) Admin() *redis.Client { return s.admin }

func (s *Server) newAdmin(db int) *redis.Client {
	opt := s.quiet()
	opt.DB = db
	opt.MaxRetries = -1
	opt.DialerRetries = 1
	opt.PoolSize = 1000 // go-redis stops dialing for a second after PoolSize failures
	opt.DialTimeout = 3 * time.Second
	opt.ReadTimeout = 3 * time.Second
	opt.WriteTimeout = 3 * time.Second
	opt.ContextTimeoutEnabled = true
	return redis.NewClient(opt)
}

// quiet returns options without the handshake commands that Redis 7.0 rejects.
func (s *Server) quiet() *redis.Options {
	return &redis.Options{
		Addr:                     s.addr,
		DisableIdentity:          true,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
	}
}

var prefixes atomic.Int64

// Prefix returns a unique prefix for keys, channels and names. It is derived from the test's name, contains
// no hash tag, and ends with a colon.
func (s *Server) Prefix(t testing.TB) string {
	name := strings.Map(func(r rune) rune {
		switch {
		case 'a' <= r && r <= 'z', 'A' <= r && r <= 'Z', '0' <= r && r <= '9', r == '-':
			return r
		}
		return '_'
	}, t.Name())
	return fmt.Sprintf("%s-%d:", name, prefixes.Add(1))
}

// ExhaustPool occupies every connection of the client, including its pipeline pool, until release is called
// or the test ends. Releasing immediately warms the pool. Its PING and ECHO commands pass through the
// client's hooks.
func ExhaustPool(t testing.TB, client *redis.Client) (release func()) {
	t.Helper()
	var conns []*redis.Conn
	releasePipelines := ExhaustPipelinePool(t, client)
	release = sync.OnceFunc(func() {
		releasePipelines()
		for _, conn := range conns {
			conn.Close()
		}
	})
	t.Cleanup(release)

	for range client.Options().PoolSize {
		conn := client.Conn()
		conns = append(conns, conn)
		err := conn.Ping(context.Background()).Err()
		if errors.Is(err, redis.ErrPoolTimeout) || errors.Is(err, redis.ErrPoolExhausted) {
			return release // others hold the rest
		}
		if err != nil {
			t.Fatalf("redistest: exhaust the pool: %v", err)
		}
	}
	return release
}

// ExhaustPipelinePool is ExhaustPool for the pipeline pool alone.
func ExhaustPipelinePool(t testing.TB, client *redis.Client) (release func()) {
	t.Helper()
	ctx := context.Background()
	var pipelines sync.WaitGroup
	open := make(chan struct{})
	release = sync.OnceFunc(func() {
		close(open)
		pipelines.Wait()
	})
	t.Cleanup(release)

	for range pipelinePoolSize(client.Options()) {
		argument := stuck{reached: make(chan struct{}, 1), open: open}
		failed := make(chan error, 1)
		pipelines.Go(func() {
			_, err := client.Pipelined(ctx, func(p redis.Pipeliner) error {
				return p.Do(ctx, "echo", argument).Err()
			})
			failed <- err
		})
		select {
		case <-argument.reached:
		case err := <-failed:
			t.Fatalf("redistest: exhaust the pool for pipelines: %v", err)
		case <-time.After(patience):
			t.Fatalf("redistest: exhaust the pool for pipelines: no connection within %v", patience)
		}
	}
	return release
}

func pipelinePoolSize(opt *redis.Options) int {
	if opt.PipelinePoolSize == 0 {
		return redis.DefaultPipelinePoolSize
	}
	return max(0, opt.PipelinePoolSize)
}

// stuck is an argument whose encoding blocks until open is closed. It holds a pipeline's connection, which
// has no Conn.
type stuck struct {
	reached, open chan struct{}
}

// MarshalBinary is called by go-redis once it has a connection to write to.
func (s stuck) MarshalBinary() ([]byte, error) {
	select {
	case s.reached <- struct{}{}:
	default: // written again, by a retry
	}
	<-s.open
	return []byte("released"), nil
}
