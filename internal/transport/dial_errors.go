package transport

import (
	"context"
	"net"
	"runtime"
	"sync"
	"weak"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/option"
)

// hideDialErrors replaces the text of the errors of a client's dialer, which may quote any part of its address in any
// encoding. Only a hook precedes the log of go-redis. It misses earlier dials, existing cluster nodes and the pool that a clone
// shares, so the library also hides the errors that it receives; see Topology.Hide.
func hideDialErrors(rdb redis.UniversalClient) {
	switch c := rdb.(type) {
	case interface{ Options() *redis.Options }:
		if firstUse(c.Options()) {
			rdb.AddHook(hidingHook{})
		}
	case interface {
		Options() *redis.ClusterOptions
		OnNewNode(func(*redis.Client))
	}:
		if firstUse(c.Options()) {
			c.OnNewNode(func(node *redis.Client) { node.AddHook(hidingHook{}) })
		}
	}
}

// hooked has weak pointers to the options of the clients that have the hook, because many objects can share a client.
var hooked sync.Map

func firstUse[T any](options *T) bool {
	key := weak.Make(options)
	_, seen := hooked.LoadOrStore(key, struct{}{})
	if !seen {
		runtime.AddCleanup(options, func(key weak.Pointer[T]) { hooked.Delete(key) }, key)
	}
	return !seen
}

type hidingHook struct{}

func (hidingHook) DialHook(next redis.DialHook) redis.DialHook {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := next(ctx, network, address)
		if err == nil || err == ctx.Err() {
			return conn, err
		}
		return nil, option.Hide(err)
	}
}

func (hidingHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

func (hidingHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}
