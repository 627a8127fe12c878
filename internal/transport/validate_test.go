package transport_test

import (
	"context"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/transport"
)

// The errors of any dialer reach the logs of nearside and of go-redis, and usually quote the address.
func TestValidate_RefusesAnAddressWithAPassword(t *testing.T) {
	dial := func(context.Context, string, string) (net.Conn, error) { return nil, io.ErrClosedPipe }
	for address, refused := range map[string]bool{
		"redis://app:hunter2@127.0.0.1:1/0":         true,
		"rediss://:hunter2@127.0.0.1:1":             true,
		"redis://hunter2@127.0.0.1:1":               true,
		"app:hunter2@127.0.0.1:1":                   true,
		":hunter2@127.0.0.1:1":                      true,
		"unix:///redis.sock?password=hunter2":       true,
		"127.0.0.1:1,ssl=true, Password=hunter2":    true,
		"127.0.0.1:1":                               false,
		"tls://hunter2@127.0.0.1:1":                 true,
		"ssh://deploy:hunter2@127.0.0.1:1":          true,
		"ssh://deploy:hunter2#x@bastion/redis:6379": true,
		"wss://proxy/redis?port=6379&auth=hunter2":  true,
		"ssh://deploy@bastion/redis:6379":           false,
		"[::1]:1":                                   false,
		"redis://app:hunter2%40127.0.0.1:1":         true,
		"redis://127.0.0.1:1?auth=hunter2":          true,
	} {
		for _, rdb := range []redis.UniversalClient{
			redis.NewClient(&redis.Options{Addr: address}), // none connects before its first command
			redis.NewClient(&redis.Options{Addr: address, Dialer: dial}).WithTimeout(time.Second),
			redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{address}, Dialer: dial}),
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
