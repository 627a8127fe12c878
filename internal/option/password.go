package option

import (
	"context"
	"net"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"weak"

	"github.com/redis/go-redis/v9"
)

var (
	// password matches "user:password@host" in a URL or alone, a URL with only a name, which redis-cli takes for a password,
	// and the parameters of a URL or connection string that can hold one.
	password = regexp.MustCompile(`(?is):.*(@|%40)|[?&,;]\s*(password|pwd|auth)=`)
	// sshScheme begins an address that only a dialer or a hook of the application can be meant for.
	sshScheme = regexp.MustCompile(`(?i)^(\w+\+)?ssh(\+\w+)?://`)
)

// HasPassword reports whether an address may contain a password. The user of an SSH URL is not one.
func HasPassword(address string) bool {
	return password.MatchString(strings.TrimPrefix(address, sshScheme.FindString(address)))
}

// hideDialErrors replaces the text of the errors of a client's dialer, which may quote any part of its address in any
// encoding. Only a hook precedes the log of go-redis. It misses earlier dials, existing cluster nodes and the pool that a clone
// shares, so the library also hides the errors that it receives; see transport.Topology.Hide.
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
		return nil, Hide(err)
	}
}

func (hidingHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

func (hidingHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

// Hide replaces the text of an error that may quote a password.
func Hide(err error) error { return &hiddenError{err} }

type hiddenError struct{ cause error }

func (e *hiddenError) Unwrap() error { return e.cause }
func (e *hiddenError) Error() string {
	return "the connection failed; the error is not shown, because the address contains a password"
}
