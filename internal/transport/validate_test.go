package transport_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/transport"
)

func TestValidate_RefusesAnAddressWithAPassword(t *testing.T) {
	for address, refused := range map[string]bool{
		"redis://app:hunter2@127.0.0.1:1/0":      true,
		"rediss://:hunter2@127.0.0.1:1":          true,
		"redis://hunter2@127.0.0.1:1":            true,
		"app:hunter2@127.0.0.1:1":                true,
		":hunter2@127.0.0.1:1":                   true,
		"unix:///redis.sock?password=hunter2":    true,
		"127.0.0.1:1,ssl=true, Password=hunter2": true,
		"127.0.0.1:1":                            false,
		"tls://hunter2@127.0.0.1:1":              true,
		"ssh://deploy:hunter2@127.0.0.1:1":       false, // a hook may dial these
		"ssh://deploy@bastion/redis:6379":        false,
		"[::1]:1":                                false,
		"redis://app:hunter2%40127.0.0.1:1":      true,
		"redis://127.0.0.1:1?auth=hunter2":       true,
	} {
		for _, rdb := range []redis.UniversalClient{
			redis.NewClient(&redis.Options{Addr: address}), // neither connects before its first command
			redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{"127.0.0.1:1", address}}),
		} {
			if err := transport.Validate(rdb); (err != nil) != refused || refused && strings.Contains(err.Error(), "hunter2") {
				t.Errorf("%s in a %T: %v", address, rdb, err)
			}
			rdb.Close()
		}
	}
}

func TestValidate_AcceptsAnySocketPath(t *testing.T) {
	for _, path := range []string{"/run:1/redis@main.sock", "./run:1/redis@main.sock", "@redis:1@main"} {
		rdb := redis.NewClient(&redis.Options{Network: "unix", Addr: path})
		if err := transport.Validate(rdb); err != nil {
			t.Errorf("%s: %v", path, err)
		}
		rdb.Close()
	}
}

// A dialer's errors reach the logs of nearside and of go-redis, and usually quote the address.
func TestValidate_HidesTheErrorsOfADialerWhoseAddressHasAPassword(t *testing.T) {
	dial := func(_ context.Context, _, address string) (net.Conn, error) {
		parsed, err := url.Parse(address)
		return nil, fmt.Errorf("no tunnel to %s, %v, %v: %w", address, parsed, err, io.ErrClosedPipe)
	}
	newNode := func(o *redis.Options) *redis.Client {
		o.Dialer = dial
		return redis.NewClient(o)
	}
	for _, address := range []string{
		"ssh://deploy:hunter2@bastion/redis:6379",
		"ssh://deploy:hunter2%2F@bastion/redis:6379",
		"ssh://deploy:hunter2#x@bastion/redis:6379",
		"deploy:hunter2@bastion:22",
		"wss://proxy/redis?port=6379&auth=hunter2",
	} {
		for _, rdb := range []redis.UniversalClient{
			redis.NewClient(&redis.Options{Addr: address, Dialer: dial, DialerRetries: 1, MaxRetries: -1}),
			redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{address}, Dialer: dial, DialerRetries: 1, MaxRedirects: -1}),
			redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{address}, NewClient: newNode, DialerRetries: 1, MaxRedirects: -1}),
		} {
			if err := errors.Join(transport.Validate(rdb), transport.Validate(rdb)); err != nil {
				t.Errorf("%s in a %T: %v", address, rdb, err)
			}
			err := rdb.Get(t.Context(), "k").Err()
			if !errors.Is(err, io.ErrClosedPipe) || !strings.Contains(err.Error(), "the connection failed") || strings.Contains(err.Error(), "hunter2") {
				t.Errorf("%s in a %T: %v", address, rdb, err)
			}
			rdb.Close()
		}
	}
}
