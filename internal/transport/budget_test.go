package transport_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/transport"
)

// TestBudget_BoundsEveryWait checks that a caller waits no longer than the budget for a dial, a handshake, a
// pooled connection, a reply or a retry.
func TestBudget_BoundsEveryWait(t *testing.T) {
	server := redistest.Start(t)
	t.Run("paused", func(t *testing.T) {
		checkTimeouts(t, server, func(*redistest.Proxy) func() {
			server.Pause(t)
			return func() { server.Resume(t) }
		})
	})
	t.Run("black hole", func(t *testing.T) {
		checkTimeouts(t, server, func(proxy *redistest.Proxy) func() {
			proxy.BlackHole()
			return func() { proxy.Heal() }
		})
	})
}

// checkTimeouts makes concurrent calls with many client configurations during a fault.
func checkTimeouts(t *testing.T, server *redistest.Server, fault func(*redistest.Proxy) (heal func())) {
	proxy, via := through(t, server)
	script := counter("budget")
	var attempts []*attempt
	for name, option := range map[string]func(*redis.Options){
		"defaults":          func(*redis.Options) {},
		"retries":           func(o *redis.Options) { o.MaxRetries, o.MinRetryBackoff = 3, time.Minute },
		"contexts":          func(o *redis.Options) { o.MaxRetries, o.ContextTimeoutEnabled = 3, true },
		"no timeouts":       func(o *redis.Options) { o.ReadTimeout, o.WriteTimeout, o.PoolTimeout = -1, -1, time.Hour },
		"short ReadTimeout": func(o *redis.Options) { o.ReadTimeout, o.MaxRetries = short/6, 3 },
	} {
		for _, plain := range []bool{true, false} {
			for _, warm := range []bool{true, false} {
				for _, shape := range shapes {
					var rdb redis.UniversalClient = server.Client(t, via, option)
					if !plain {
						rdb = wrapped{rdb}
					}
					if warm {
						warmUp := newRunner(t, rdb, ample)
						eventually(t, "a warm client", func() bool { // a short ReadTimeout may need several attempts
							return warmUp.Do(background, calls(script, shape.keys("warm"))...) == nil
						})
					}
					a := &attempt{
						name:   strings.Join([]string{name, pick(plain, "plain", "wrapped"), pick(warm, "warm", "cold"), shape.name}, ", "),
						runner: newRunner(t, rdb, short), commands: calls(script, shape.keys("k")), least: short,
					}
					if name == "short ReadTimeout" {
						a.least = 0
					}
					attempts = append(attempts, a)
				}
			}
		}
	}
	heal := fault(proxy)
	var wg sync.WaitGroup
	for _, a := range attempts {
		wg.Go(func() {
			began := time.Now()
			a.err = a.runner.Do(background, a.commands...)
			a.took = time.Since(began)
		})
	}
	ended := make(chan struct{})
	go func() { wg.Wait(); close(ended) }()
	select {
	case <-ended:
	case <-time.After(short + 2*slack):
		t.Error("some calls did not return")
	}
	heal()
	<-ended
	for _, a := range attempts {
		if transport.Classify(a.err) != transport.Timeout || !transport.Unknown(a.err) {
			t.Errorf("%s: got %v, want a timeout whose outcome is unknown", a.name, a.err)
		}
		within(t, a.name+": Do returned", a.took, a.least, short+slack)
		awaitNoneStuck(t, a.runner)
	}
}

// attempt is a call that exceeds its budget.
type attempt struct {
	name     string
	runner   *transport.Runner
	commands []*transport.Command
	least    time.Duration
	err      error
	took     time.Duration
}

func pick(first bool, a, b string) string {
	if first {
		return a
	}
	return b
}

// TestBudget_AbandonedCallsAreCounted checks that an abandoned call is counted only while it is stuck, and
// that it runs when the server resumes.
func TestBudget_AbandonedCallsAreCounted(t *testing.T) {
	server := redistest.Start(t)
	rdb := server.Client(t, func(o *redis.Options) { o.PoolSize, o.ReadTimeout = 3, time.Minute })
	redistest.ExhaustPool(t, rdb)()
	r := newRunner(t, wrapped{rdb}, short)
	server.Pause(t)
	for i := range 3 {
		checkClass(t, r.Do(background, transport.NewCommand(background, "incr", "n")), transport.Timeout)
		if n := r.Abandoned(); n != i+1 {
			t.Fatalf("%d calls are stuck, want %d", n, i+1)
		}
	}
	server.Resume(t)
	awaitNoneStuck(t, r)
	checkValues(t, server, "3", "n")
	eventually(t, "a reply", func() bool { return r.Do(background, transport.NewCommand(background, "ping")) == nil })
}

// TestBudget_BoundsSocketOperations checks that no call stays stuck on a redis.Client with long timeouts,
// because the runner uses a clone with its own.
func TestBudget_BoundsSocketOperations(t *testing.T) {
	server := redistest.Start(t)
	longTimeouts := func(o *redis.Options) { o.ReadTimeout, o.WriteTimeout = time.Hour, time.Hour }
	for _, warm := range []bool{true, false} {
		for _, shape := range shapes {
			t.Run(pick(warm, "warm", "cold")+"/"+shape.name, func(t *testing.T) {
				rdb, other := server.Client(t, longTimeouts), server.Client(t, longTimeouts)
				wrappedRunner, r := newRunner(t, wrapped{other}, short), newRunner(t, rdb, short)
				redistest.ExhaustPool(t, other)()
				if warm {
					redistest.ExhaustPool(t, rdb)()
				}
				server.Pause(t)
				script := counter(t.Name())
				checkClass(t, wrappedRunner.Do(background, calls(script, shape.keys("k"))...), transport.Timeout)
				checkClass(t, r.Do(background, calls(script, shape.keys("k"))...), transport.Timeout)
				awaitNoneStuck(t, r)
				if left := r.Close(ample); left != 0 {
					t.Errorf("%d calls are still running", left)
				}
				if n := wrappedRunner.Abandoned(); n != 1 {
					t.Errorf("%d calls are stuck with a wrapped client, want 1", n)
				}
				server.Resume(t)
			})
		}
	}
}

func TestDo_ReturnsWhenContextEnds(t *testing.T) {
	server := redistest.Shared(t)
	proxy, via := through(t, server)
	rdb := server.Client(t, via)
	r := newRunner(t, rdb, ample)
	prefix := server.Prefix(t)
	script := counter(prefix).Repeatable() // avoids verifying a new connection
	mustDo(t, r, script.Command(background, prefix+"warm"))

	t.Run("canceled before the call", func(t *testing.T) {
		ctx, cancel := context.WithCancel(background)
		cancel()
		var err error
		if n := trips(r, func() { err = r.Do(ctx, script.Command(ctx, prefix+"before")) }); n != 0 {
			t.Errorf("%d round trips for a canceled call", n)
		}
		checkCanceled(t, err, context.Canceled)
	})
	proxy.Freeze(redistest.ToClient)
	t.Run("canceled", func(t *testing.T) {
		for _, shape := range shapes {
			t.Run(shape.name, func(t *testing.T) {
				ctx, cancel := context.WithCancel(background)
				held := proxy.Stats().Held[redistest.ToClient]
				c := start(ctx, r, calls(script, shape.keys(prefix+shape.name))...)
				proxy.Await(t, "a reply", func(s redistest.Stats) bool { return s.Held[redistest.ToClient] > held })
				began := time.Now()
				cancel()
				checkCanceled(t, c.wait(t), context.Canceled)
				within(t, "Do returned", time.Since(began), 0, slack)
			})
		}
	})
	t.Run("deadline", func(t *testing.T) {
		began := time.Now()
		ctx, cancel := context.WithTimeout(background, short)
		defer cancel()
		checkCanceled(t, r.Do(ctx, script.Command(ctx, prefix+"deadline")), context.DeadlineExceeded)
		within(t, "Do returned", time.Since(began), short, short+slack)
	})
	t.Run("deadline after the budget", func(t *testing.T) {
		ctx, cancel := context.WithTimeout(background, ample)
		defer cancel()
		err := newRunner(t, rdb, short).Do(ctx, script.Command(ctx, prefix+"late"))
		checkClass(t, err, transport.Timeout)
	})
	if n := r.Abandoned(); n != 3 {
		t.Errorf("%d calls are stuck, want 3", n)
	}
	proxy.Thaw()
	awaitNoneStuck(t, r)
	checkValues(t, server, "1", append(shapes[1].keys(prefix+shapes[1].name), prefix+"deadline", prefix+shapes[0].name+"k0")...)
	if n := server.Admin().Exists(background, prefix+"before").Val(); n != 0 {
		t.Error("the command of a canceled call was sent")
	}
}

// checkCanceled checks the error of a call whose context ended.
func checkCanceled(t testing.TB, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("got %v, want %v", err, want)
	}
	checkClass(t, err, transport.Caller)
	if !transport.Unknown(err) {
		t.Errorf("the outcome of %v is not unknown", err)
	}
}

func TestDo_FailsOnExhaustedPool(t *testing.T) {
	server := redistest.Shared(t)
	for _, shape := range shapes {
		t.Run(shape.name, func(t *testing.T) {
			rdb := server.Client(t, func(o *redis.Options) {
				o.PoolSize, o.PoolTimeout, o.PipelinePoolSize = 2, short, 1
			})
			prefix := server.Prefix(t)
			script := counter(prefix)
			commands := calls(script, shape.keys(prefix))
			longBudget, shortBudget := newRunner(t, rdb, ample), newRunner(t, rdb, short/6)
			release := redistest.ExhaustPool(t, rdb)

			began := time.Now()
			checkClass(t, longBudget.Do(background, commands...), transport.Pool)
			within(t, "a full pool was reported", time.Since(began), 0, short+slack)
			checkClass(t, shortBudget.Do(background, calls(script, shape.keys(prefix))...), transport.Timeout)
			awaitNoneStuck(t, shortBudget)
			if n := server.Admin().Exists(background, shape.keys(prefix)...).Val(); n != 0 {
				t.Errorf("%d scripts ran without a connection", n)
			}

			release()
			mustDo(t, longBudget, calls(script, shape.keys(prefix))...)
			checkValues(t, server, "1", shape.keys(prefix)...)
		})
	}
}

func TestDo_FailsOnClosedClient(t *testing.T) {
	server := redistest.Shared(t)
	for _, plain := range []bool{true, false} {
		for _, shape := range shapes {
			t.Run(pick(plain, "plain", "wrapped")+"/"+shape.name, func(t *testing.T) {
				client := server.Client(t)
				var rdb redis.UniversalClient = client
				if !plain {
					rdb = wrapped{client}
				}
				r := newRunner(t, rdb, ample)
				if err := client.Close(); err != nil {
					t.Fatal(err)
				}
				began := time.Now()
				checkClass(t, r.Do(background, calls(counter("closed"), shape.keys("k"))...), transport.Closed)
				within(t, "a closed client was reported", time.Since(began), 0, slack)
			})
		}
	}
}
