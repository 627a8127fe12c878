package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/redis/go-redis/v9"
)

// schemes maps the schemes that providers and other clients use to those of go-redis.
var schemes = map[string]string{
	"redis": "redis", "valkey": "redis", "tcp": "redis",
	"rediss": "rediss", "valkeys": "rediss", "tls": "rediss",
	"unix": "unix", "redis+unix": "unix",
}

var errUnescaped = errors.New("the address is not a valid URL; check its port, and percent-encode any / ? # % or space in the password")

// parseAddress converts an address to a URL for go-redis. Its errors quote no part of it.
func parseAddress(address string) (*url.URL, error) {
	address = strings.TrimSpace(address)
	if quoted := len(address) > 1 && strings.ContainsAny(address[:1], `"'`); quoted && strings.HasSuffix(address, address[:1]) {
		address = address[1 : len(address)-1] // docker --env-file keeps the quotes
	}
	switch {
	case address == "":
		return nil, errors.New("there is no address; pass one, or set REDIS_URL")
	case strings.HasPrefix(address, "/"):
		address = "unix://" + address
	case !strings.Contains(address, "://") && !strings.HasPrefix(address, "unix:/"):
		address = "redis://" + address
	}
	_, afterScheme, _ := strings.Cut(address, "://")
	if server := afterScheme[strings.LastIndex(afterScheme, "@")+1:]; !strings.Contains(afterScheme, "?") && strings.Contains(server, ",") {
		return nil, errors.New("the address is a list; pass one node, and give a password as redis://:password@host:port")
	}
	u, err := url.Parse(address)
	if err != nil {
		return nil, errUnescaped
	}
	u.Scheme = schemes[u.Scheme]
	switch {
	case u.Scheme == "":
		return nil, errors.New("the scheme must be redis, rediss, valkey, valkeys or unix; for Sentinel, use redis:// with ?master_name=NAME")
	case strings.Contains(u.Fragment, "@"), u.Scheme != "unix" && strings.Contains(u.Path, "@"): // the password has ended the host early
		return nil, errUnescaped
	case u.Scheme == "unix" && strings.Contains(u.Path, "&"):
		return nil, errors.New("the parameters after the path must start with ?")
	case u.Scheme != "unix" && u.Host == "":
		return nil, errors.New("the address has no host")
	}
	return u, nil
}

// connect creates the client that suits the server. It fails only for an invalid address.
func (d *doctor) connect(ctx context.Context, address string) error {
	u, err := parseAddress(address)
	if err != nil {
		return err
	}
	password, _ := u.User.Password()
	d.secrets = []string{password, u.Query().Get("password")}
	switch {
	case u.Query().Has("master_name"):
		err = d.connectSentinel(u)
	case u.Query().Has("addr"):
		err = d.connectCluster(u)
	default:
		err = d.connectNode(ctx, u)
	}
	if err != nil {
		return describeURLError(err, u)
	}
	return nil
}

// describeURLError shortens an error of go-redis, which has the form "redis: cause: input".
func describeURLError(err error, u *url.URL) error {
	cause, input, _ := strings.Cut(strings.TrimPrefix(err.Error(), "redis: "), ": ")
	hasOnlyNames := strings.Count(u.RawQuery, "=") > strings.Count(u.RawQuery, "&") && !strings.Contains(u.RawQuery, "@") // otherwise one may be a password
	if cause == "unexpected option" && hasOnlyNames {
		return fmt.Errorf("the address has a parameter that go-redis does not know: %s", input)
	}
	return fmt.Errorf("go-redis rejects the address: %s", cause)
}

func (d *doctor) connectSentinel(u *url.URL) error {
	options, err := redis.ParseFailoverURL(u.String())
	if err != nil {
		return err
	}
	options.ContextTimeoutEnabled = true
	d.rdb = redis.NewFailoverClient(options)
	return nil
}

func (d *doctor) connectCluster(u *url.URL) error {
	options, err := redis.ParseClusterURL(u.String())
	if err != nil {
		return err
	}
	options.ContextTimeoutEnabled = true
	d.rdb = redis.NewClusterClient(options)
	return nil
}

// connectNode connects to one server, or to its cluster if it has one.
func (d *doctor) connectNode(ctx context.Context, u *url.URL) error {
	options, err := redis.ParseURL(u.String())
	if err != nil {
		return err
	}
	options.ContextTimeoutEnabled = true
	d.rdb = redis.NewClient(options)
	ctx, cancel := context.WithTimeout(ctx, d.timeout)
	defer cancel()
	if options.Network != "unix" && len(d.rdb.ClusterSlots(ctx).Val()) > 0 {
		d.rdb.Close()
		d.rdb = redis.NewClusterClient(&redis.ClusterOptions{
			Addrs: []string{options.Addr}, Username: options.Username, Password: options.Password, TLSConfig: options.TLSConfig, ContextTimeoutEnabled: true,
		})
	}
	return nil
}
