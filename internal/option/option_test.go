package option

import (
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"
)

func TestClient_RefusesAnAddressWithAPassword(t *testing.T) {
	for address, refused := range map[string]bool{
		"redis://app:hunter2@127.0.0.1:1/0":      true,
		"rediss://:hunter2@127.0.0.1:1":          true,
		"redis://hunter2@127.0.0.1:1":            true,
		"app:hunter2@127.0.0.1:1":                true,
		":hunter2@127.0.0.1:1":                   true,
		"unix:///redis.sock?password=hunter2":    true,
		"127.0.0.1:1,ssl=true, Password=hunter2": true,
		"127.0.0.1:1":                            false,
		"[::1]:1":                                false,
		"redis://app:hunter2%40127.0.0.1:1":      true,
		"redis://127.0.0.1:1?auth=hunter2":       true,
	} {
		for _, rdb := range []redis.UniversalClient{
			redis.NewClient(&redis.Options{Addr: address}), // neither connects before its first command
			redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{"127.0.0.1:1", address}}),
		} {
			if err := Client(rdb); (err != nil) != refused || refused && strings.Contains(err.Error(), "hunter2") {
				t.Errorf("%s in a %T: %v", address, rdb, err)
			}
			rdb.Close()
		}
	}
}

func TestClient_AcceptsAnySocketPath(t *testing.T) {
	for _, path := range []string{"/run:1/redis@main.sock", "./run:1/redis@main.sock", "@redis:1@main"} {
		rdb := redis.NewClient(&redis.Options{Network: "unix", Addr: path})
		if err := Client(rdb); err != nil {
			t.Errorf("%s: %v", path, err)
		}
		rdb.Close()
	}
}

func TestQuote_ShortensLongText(t *testing.T) {
	long := strings.Repeat("x", MaxShown)
	for text, want := range map[string]string{"a\n": `"a\n"`, long: `"` + long + `"`, long + "y": `"` + long + `..."`} {
		if got := Quote([]byte(text)); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
