package option

import (
	"context"
	"net"
	"net/url"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"weak"

	"github.com/redis/go-redis/v9"
)

var (
	scheme      = regexp.MustCompile(`(?i)^\s*[a-z][a-z0-9+.-]*://`)
	redisScheme = regexp.MustCompile(`(?i)^\s*(redis|valkey|unix)`)
	userInfo    = regexp.MustCompile(`(?s)^(.*)(@|%40)`)
	// passwordParameter matches the parameters of a URL or connection string that can hold a password.
	passwordParameter = regexp.MustCompile(`(?is)[?&,;]\s*(?:password|pwd|auth)=([^&,;]*)`)
)

// Passwords returns the parts of an address that may be passwords: that of "user:password@host" in a URL or alone, and
// those of parameters. In a Redis URL, a name without a password counts too, because redis-cli takes it for one.
func Passwords(address string) (found []string) {
	prefix := scheme.FindString(address)
	if match := userInfo.FindStringSubmatch(address[len(prefix):]); match != nil {
		name, password, hasPassword := strings.Cut(match[1], ":")
		if hasPassword {
			found = append(found, password)
		} else if redisScheme.MatchString(prefix) {
			found = append(found, name)
		}
	}
	for _, match := range passwordParameter.FindAllStringSubmatch(address, -1) {
		found = append(found, match[1])
	}
	return found
}

// maskDialErrors removes passwords from the errors of a client's dialer. A hook is the only place that precedes all their
// uses, including the log of go-redis. On a cluster, it reaches the nodes that go-redis creates from now on.
func maskDialErrors(rdb redis.UniversalClient, passwords []string) {
	hook := newMaskingHook(passwords)
	switch c := rdb.(type) {
	case interface{ Options() *redis.Options }:
		if firstUse(c.Options()) {
			rdb.AddHook(hook)
		}
	case interface {
		Options() *redis.ClusterOptions
		OnNewNode(func(*redis.Client))
	}:
		if firstUse(c.Options()) {
			c.OnNewNode(func(node *redis.Client) { node.AddHook(hook) })
		}
	}
}

// masked has weak pointers to the options of the clients that have the hook, because many objects can share a client.
var masked sync.Map

func firstUse[T any](options *T) bool {
	key := weak.Make(options)
	_, seen := masked.LoadOrStore(key, struct{}{})
	if !seen {
		runtime.AddCleanup(options, func(key weak.Pointer[T]) { masked.Delete(key) }, key)
	}
	return !seen
}

// maskingHook is a redis.Hook.
type maskingHook struct{ replacer *strings.Replacer }

// newMaskingHook also covers the forms in which a dialer that parses or quotes its address would print a password.
func newMaskingHook(passwords []string) maskingHook {
	var pairs []string
	for _, password := range passwords {
		unescaped, _ := url.PathUnescape(password)
		quoted := strconv.Quote(password)
		for _, form := range []string{quoted[1 : len(quoted)-1], password, unescaped} {
			if form != "" {
				pairs = append(pairs, form, "xxxxx")
			}
		}
	}
	return maskingHook{strings.NewReplacer(pairs...)}
}

func (h maskingHook) DialHook(next redis.DialHook) redis.DialHook {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := next(ctx, network, address)
		if err == nil {
			return conn, nil
		}
		if text := h.replacer.Replace(err.Error()); text != err.Error() {
			return nil, &maskedError{text, err}
		}
		return nil, err
	}
}

func (maskingHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

func (maskingHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

// maskedError replaces the text of an error.
type maskedError struct {
	text  string
	cause error
}

func (e *maskedError) Error() string { return e.text }
func (e *maskedError) Unwrap() error { return e.cause }
