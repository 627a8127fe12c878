package transport_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/transport"
)

// failure produces an error of one class.
type failure struct {
	name  string
	class transport.Class
	args  []string // the arguments of a dedicated server; nil selects the shared one
	make  func(t *testing.T, s *redistest.Server) error
}

var (
	shared    []string
	dedicated = []string{}
)

var failures = []failure{
	{"no error", transport.OK, shared, one("ping")},
	{"no key", transport.Nil, shared, one("get", "nothing")},
	{"a script that returns nothing", transport.Nil, shared, script("return false")},
	{"an unknown command", transport.Reply, shared, one("nonsense")},
	{"an error of a script", transport.Reply, shared, script("return redis.error_reply('ODD thing')")},
	{"WRONGTYPE", transport.WrongType, shared, wrongType(one("lpush", "wrong", "y"))},
	{"WRONGTYPE in a script", transport.WrongType, shared, wrongType(script("return redis.call('LPUSH', 'wrong', 'y')"))},
	{"OOM", transport.OOM, shared, set("maxmemory", "1", one("set", "k", "v"))},
	{"OOM in a script", transport.OOM, shared, set("maxmemory", "1", script("return redis.call('SET', KEYS[1], 'v')"))},
	{"READONLY", transport.ReadOnly, shared, replica(one("set", "k", "v"))},
	{"READONLY in a script", transport.ReadOnly, shared, replica(script("return redis.call('SET', KEYS[1], 'v')"))},
	{"MASTERDOWN", transport.MasterDown, shared, set("replica-serve-stale-data", "no", replica(one("get", "k")))},
	{"MASTERDOWN for a script", transport.MasterDown, shared, set("replica-serve-stale-data", "no", replica(script("return 1")))},
	{"NOREPLICAS", transport.MasterDown, shared, set("min-replicas-to-write", "1", one("set", "k", "v"))},
	{"NOREPLICAS in a script", transport.MasterDown, shared, set("min-replicas-to-write", "1", script("return redis.call('SET', KEYS[1], 'v')"))},
	{"CLUSTERDOWN", transport.ClusterDown, []string{"--cluster-enabled", "yes"}, one("get", "k")},
	{"NOPERM for a command", transport.Denied, shared, denied("-get", "get", "allowed")},
	{"NOPERM for a key", transport.Denied, shared, denied("+get", "get", "forbidden")},
	{"NOPERM for a script", transport.Denied, shared, denied("-evalsha", "evalsha", "x", "0")},
	{"NOPERM in a script", transport.Denied, shared, deniedInScript},
	{"NOAUTH", transport.Unauthenticated, dedicated, noAuth},
	{"WRONGPASS", transport.Unauthenticated, shared, with(func(o *redis.Options) { o.Username, o.Password = "nobody", "x" })},
	{"LOADING", transport.Loading, dedicated, loading},
	{"BUSY", transport.Busy, shared, set("busy-reply-threshold", "1", busy)},
	{"BUSYGROUP", transport.Reply, shared, cannedError("BUSYGROUP Consumer Group name already exists")},
	{"a stopped server", transport.Transport, dedicated, stopped},
	{"a connection that is cut", transport.Transport, shared, cut},
	{"a connection that is refused", transport.Transport, shared, reset},
	{"a full server", transport.Transport, dedicated, full}, // go-redis drops the reply, which comes before the handshake
	{"a budget", transport.Timeout, shared, delayedReply(short, ample)},
	{"a read timeout", transport.Timeout, shared, delayedReply(ample, short)},
	{"a dial timeout", transport.Timeout, shared, dialTimeout},
	{"a full pool", transport.Pool, shared, fullPool},
	{"a closed client", transport.Closed, shared, closedClient},
	{"a closed runner", transport.Closed, shared, closedRunner},
	{"a canceled caller", transport.Caller, shared, canceled},
	{"a deadline of the caller", transport.Caller, shared, expired},

	// Errors that are hard to provoke, copied verbatim.
	{"TRYAGAIN", transport.ClusterDown, shared, cannedError("TRYAGAIN Multiple keys request during rehashing of slot")},
	{"too many clients", transport.MaxClients, shared, cannedError("ERR max number of clients reached")},
	{"MISCONF", transport.Reply, shared, cannedError("MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk.")},
	{"NOPERM in a script on Redis 7.2", transport.Denied, shared, cannedError("ERR ACL failure in script: User app has no permissions to run the 'get' command script: f_1, on @user_script:1.")},
	{"an open breaker", transport.BreakerOpen, shared, func(*testing.T, *redistest.Server) error { return transport.ErrBreakerOpen }},
	{"a value that is too large", transport.TooLarge, shared, func(*testing.T, *redistest.Server) error { return transport.ErrTooLarge }},
	{"an unrecognized error", transport.Other, shared, func(*testing.T, *redistest.Server) error { return errors.New("odd") }},
}

func TestClass_MatchesRealErrors(t *testing.T) {
	redistest.Slow(t)
	seen := map[transport.Class]bool{}
	for _, f := range failures {
		seen[f.class] = true
		t.Run(f.name, func(t *testing.T) {
			server := redistest.Shared(t)
			if f.args != nil {
				server = redistest.Start(t, f.args...)
			}
			err := f.make(t, server)
			if (err == nil) != (f.class == transport.OK) {
				t.Fatalf("got the error %v", err)
			}
			checkClass(t, err, f.class)
			if err == nil {
				return
			}
			for how, wrapped := range map[string]error{
				"once":   fmt.Errorf("cache: get: %w", err),
				"twice":  fmt.Errorf("more: %w", fmt.Errorf("cache: get: %w", err)),
				"joined": errors.Join(errors.New("another"), err),
				"double": fmt.Errorf("%w: %w", errors.New("cache: delete not confirmed"), err),
			} {
				if got := transport.Classify(wrapped); got != f.class {
					t.Errorf("wrapped %s: %v has class %v, want %v", how, wrapped, got, f.class)
				}
				if transport.Unknown(wrapped) != transport.Unknown(err) {
					t.Errorf("wrapped %s: Unknown(%v) differs from that of the wrapped error", how, wrapped)
				}
			}
		})
	}
	for class := range transport.NumClasses {
		if !seen[class] {
			t.Errorf("no test produces the class %v", class)
		}
	}
}

func TestClass_NamesAreDistinct(t *testing.T) {
	seen := map[string]bool{}
	for class := range transport.NumClasses {
		name := class.String()
		if name == "" || seen[name] {
			t.Errorf("class %d is called %q", class, name)
		}
		seen[name] = true
	}
}

// one sends one command.
func one(args ...any) func(*testing.T, *redistest.Server) error {
	return func(t *testing.T, s *redistest.Server) error {
		return doOne(newRunner(t, s.Client(t), ample), transport.NewCommand(background, args...))
	}
}

// script calls a script.
func script(source string) func(*testing.T, *redistest.Server) error {
	return func(t *testing.T, s *redistest.Server) error {
		return doOne(newRunner(t, s.Client(t), ample), transport.NewScript("any", source).Command(background, "k"))
	}
}

// set changes a server setting for the duration of a test.
func set(setting, value string, next func(*testing.T, *redistest.Server) error) func(*testing.T, *redistest.Server) error {
	return func(t *testing.T, s *redistest.Server) error {
		s.Config(t, setting, value)
		return next(t, s)
	}
}

// replica makes the server a replica of an unreachable master for the duration of a test.
func replica(next func(*testing.T, *redistest.Server) error) func(*testing.T, *redistest.Server) error {
	return func(t *testing.T, s *redistest.Server) error {
		admin(t, s, "replicaof", "127.0.0.1", "1")
		defer admin(t, s, "replicaof", "no", "one")
		return next(t, s)
	}
}

func wrongType(next func(*testing.T, *redistest.Server) error) func(*testing.T, *redistest.Server) error {
	return func(t *testing.T, s *redistest.Server) error {
		admin(t, s, "set", "wrong", "x")
		return next(t, s)
	}
}

func admin(t testing.TB, s *redistest.Server, args ...any) {
	t.Helper()
	if err := s.Admin().Do(background, args...).Err(); err != nil {
		t.Fatal(err)
	}
}

// with sends a command through a client with the given option.
func with(option func(*redis.Options)) func(*testing.T, *redistest.Server) error {
	return func(t *testing.T, s *redistest.Server) error {
		return doOne(newRunner(t, s.Client(t, option), ample), transport.NewCommand(background, "get", "k"))
	}
}

// denied sends a command as a user who is limited to one key and by the given ACL rule.
func denied(rule string, args ...any) func(*testing.T, *redistest.Server) error {
	return func(t *testing.T, s *redistest.Server) error {
		const user, password = "restricted", "secret"
		admin(t, s, "acl", "setuser", user, "reset", "on", ">"+password, "~allowed", "+@all", rule)
		defer admin(t, s, "acl", "deluser", user)
		rdb := s.Client(t, func(o *redis.Options) { o.Username, o.Password = user, password })
		return doOne(newRunner(t, rdb, ample), transport.NewCommand(background, args...))
	}
}

func deniedInScript(t *testing.T, s *redistest.Server) error {
	source := "return redis.call('GET', 'forbidden')"
	return denied("+get", "eval", source, 1, "allowed")(t, s)
}

func dialTimeout(t *testing.T, s *redistest.Server) error {
	conn, err := (&net.Dialer{Timeout: time.Nanosecond}).Dial("tcp", s.Addr())
	if err == nil {
		conn.Close()
	}
	return err
}

func noAuth(t *testing.T, s *redistest.Server) error {
	admin(t, s, "acl", "setuser", "default", "off")
	return one("get", "k")(t, s)
}

func loading(t *testing.T, s *redistest.Server) error {
	finish := s.Loading(t)
	defer finish()
	return one("get", "k")(t, s)
}

func busy(t *testing.T, s *redistest.Server) error {
	endless := make(chan error, 1)
	rdb := s.Client(t, func(o *redis.Options) { o.ReadTimeout, o.MaxRetries = -1, -1 })
	go func() { endless <- rdb.Eval(background, "while true do end", nil).Err() }()
	r := newRunner(t, s.Client(t), ample)
	var err error
	eventually(t, "a busy server", func() bool {
		err = doOne(r, transport.NewCommand(background, "get", "k"))
		return redis.HasErrorPrefix(err, "BUSY")
	})
	admin(t, s, "script", "kill")
	<-endless
	return err
}

func stopped(t *testing.T, s *redistest.Server) error {
	s.Stop(t)
	return with(func(o *redis.Options) { o.DialerRetries = 1 })(t, s)
}

func cut(t *testing.T, s *redistest.Server) error {
	proxy, via := through(t, s)
	proxy.DropReply(1, "getdel", false)
	return doOne(newRunner(t, s.Client(t, via), ample), transport.NewCommand(background, "getdel", "nothing")) // not sent again
}

func reset(t *testing.T, s *redistest.Server) error {
	proxy, via := through(t, s)
	proxy.Refuse(true)
	return with(via)(t, s)
}

func full(t *testing.T, s *redistest.Server) error {
	s.Config(t, "maxclients", "1")
	return one("get", "k")(t, s)
}

// delayedReply sends a command whose reply is withheld.
func delayedReply(budget, readTimeout time.Duration) func(*testing.T, *redistest.Server) error {
	return func(t *testing.T, s *redistest.Server) error {
		proxy, via := through(t, s)
		rdb := wrapped{s.Client(t, via, func(o *redis.Options) { o.ReadTimeout = readTimeout })}
		r := newRunner(t, rdb, budget)
		proxy.Freeze(redistest.ToClient)
		defer proxy.Thaw()
		return doOne(r, transport.NewCommand(background, "get", "k"))
	}
}

func fullPool(t *testing.T, s *redistest.Server) error {
	rdb := s.Client(t, func(o *redis.Options) { o.PoolSize, o.PoolTimeout = 1, short })
	defer redistest.ExhaustPool(t, rdb)()
	return doOne(newRunner(t, rdb, ample), transport.NewCommand(background, "get", "k"))
}

func closedClient(t *testing.T, s *redistest.Server) error {
	rdb := s.Client(t)
	rdb.Close()
	return doOne(newRunner(t, rdb, ample), transport.NewCommand(background, "get", "k"))
}

func closedRunner(t *testing.T, s *redistest.Server) error {
	r := newRunner(t, s.Client(t), ample)
	r.Close(0)
	return doOne(r, transport.NewCommand(background, "get", "k"))
}

func canceled(t *testing.T, s *redistest.Server) error {
	ctx, cancel := context.WithCancel(background)
	cancel()
	return newRunner(t, s.Client(t), ample).Do(ctx, transport.NewCommand(ctx, "get", "k"))
}

func expired(t *testing.T, s *redistest.Server) error {
	ctx, cancel := context.WithTimeout(background, time.Nanosecond)
	defer cancel()
	<-ctx.Done()
	return newRunner(t, s.Client(t), ample).Do(ctx, transport.NewCommand(ctx, "get", "k"))
}

// cannedError sends a command to a fake server that answers everything with one error.
func cannedError(reply string) func(*testing.T, *redistest.Server) error {
	return func(t *testing.T, s *redistest.Server) error {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			defer conn.Close()
			for r := bufio.NewReader(conn); ; {
				if err := skipCommand(r); err != nil {
					return
				}
				fmt.Fprintf(conn, "-%s\r\n", reply)
			}
		}()
		rdb := s.Client(t, func(o *redis.Options) { o.Addr = listener.Addr().String() })
		defer func() {
			rdb.Close()
			listener.Close()
			<-ended
		}()
		return doOne(newRunner(t, rdb, ample), transport.NewCommand(background, "get", "k"))
	}
}

// skipCommand reads one command.
func skipCommand(r *bufio.Reader) error {
	var n int
	if _, err := fmt.Fscanf(r, "*%d\r\n", &n); err != nil {
		return err
	}
	for range n {
		var size int64
		if _, err := fmt.Fscanf(r, "$%d\r\n", &size); err != nil {
			return err
		}
		if _, err := io.CopyN(io.Discard, r, size+2); err != nil {
			return err
		}
	}
	return nil
}
