package transport

import (
	"reflect"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/option"
)

// Validate returns an error for a nil or unsupported Redis client, and for one whose address contains a password, because
// dial errors would quote it.
func Validate(rdb redis.UniversalClient) error {
	const remedy = "must be a *redis.Client or *redis.ClusterClient"
	if v := reflect.ValueOf(rdb); !v.IsValid() || v.Kind() == reflect.Pointer && v.IsNil() {
		return option.Refuse("the Redis client", "nil", remedy)
	}
	if _, ring := rdb.(*redis.Ring); ring {
		return option.Refuse("the Redis client", "a *redis.Ring", "a Ring remaps keys when a shard fails, which would lose deletes and writes: "+remedy)
	}

	if slices.ContainsFunc(addressesOf(rdb), option.HasPassword) {
		return option.Refuse("the address of the Redis client", "a URL with a password",
			"must be host:port; convert a URL with redis.ParseURL or redis.ParseClusterURL, and give the password of a tunnel to its dialer")
	}
	return nil
}

// ValidateReads returns an error for a cluster client that reads from replicas. Sending commands to the primaries would not help,
// because its connections to a former primary go on answering reads.
func ValidateReads(rdb redis.UniversalClient) error {
	cluster, ok := rdb.(interface{ Options() *redis.ClusterOptions })
	if ok && cluster.Options().ReadOnly { // go-redis also sets it for the routing options
		return option.Refuse("the Redis client", "one that reads from replicas",
			"a replica returns values that were invalidated; pass a client without ReadOnly, ReplicaOnly, RouteByLatency and RouteRandomly")
	}
	return nil
}

// addressesOf returns the addresses of a client, except for the path of a socket.
func addressesOf(rdb redis.UniversalClient) []string {
	switch c := rdb.(type) {
	case interface{ Options() *redis.Options }:
		o := c.Options()
		if o.Network == "unix" && !strings.Contains(o.Addr, "://") {
			return nil
		}
		return []string{o.Addr}
	case interface{ Options() *redis.ClusterOptions }:
		return c.Options().Addrs
	}
	return nil
}
