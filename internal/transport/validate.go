package transport

import (
	"reflect"
	"runtime"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/option"
)

// Validate returns an error for a nil or unsupported Redis client, and for one that cannot connect because its address
// contains a password. A custom dialer may understand such an address, so its errors are hidden instead.
func Validate(rdb redis.UniversalClient) error {
	const remedy = "must be a *redis.Client or *redis.ClusterClient"
	if v := reflect.ValueOf(rdb); !v.IsValid() || v.Kind() == reflect.Pointer && v.IsNil() {
		return option.Refuse("the Redis client", "nil", remedy)
	}
	if _, ring := rdb.(*redis.Ring); ring {
		return option.Refuse("the Redis client", "a *redis.Ring", "a Ring remaps keys when a shard fails, which would lose deletes and writes: "+remedy)
	}

	addresses, customDialer := dialingOf(rdb)
	isTunnel := func(address string) bool { return customDialer || option.IsSSH(address) }
	secret := slices.IndexFunc(addresses, option.HasPassword)
	switch {
	case secret < 0:
	case isTunnel(addresses[secret]):
		hideDialErrors(rdb)
	default: // every dial error would quote it
		return option.Refuse("the address of the Redis client", "a URL with a password", "must be host:port; convert a URL with redis.ParseURL or redis.ParseClusterURL")
	}
	return nil
}

// hasSecretAddress reports whether an address of a client may contain a password.
func hasSecretAddress(rdb redis.UniversalClient) bool {
	addresses, _ := dialingOf(rdb)
	return slices.ContainsFunc(addresses, option.HasPassword)
}

// dialingOf returns the addresses of a client, except for the path of a socket, and whether the application dials them.
func dialingOf(rdb redis.UniversalClient) (addresses []string, customDialer bool) {
	switch c := rdb.(type) {
	case interface{ Options() *redis.Options }:
		o := c.Options()
		if o.Network == "unix" && !strings.Contains(o.Addr, "://") {
			return nil, false
		}
		return []string{o.Addr}, isCustom(reflect.ValueOf(o.Dialer))
	case interface{ Options() *redis.ClusterOptions }:
		o := c.Options()
		return o.Addrs, isCustom(reflect.ValueOf(o.Dialer)) || isCustom(reflect.ValueOf(o.NewClient))
	}
	return nil, false
}

// isCustom reports whether the function in an option is not the default, which go-redis stores in the same field.
func isCustom(function reflect.Value) bool {
	if function.IsNil() {
		return false
	}
	goRedis := reflect.TypeFor[redis.Options]().PkgPath()
	return !strings.HasPrefix(runtime.FuncForPC(function.Pointer()).Name(), goRedis+".")
}
