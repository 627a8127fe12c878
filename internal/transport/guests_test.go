package transport_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/transport"
)

const (
	readBudget  = 80 * time.Millisecond
	writeBudget = 250 * time.Millisecond
	stallDelay  = readBudget / 8
	tripTime    = 100 * time.Microsecond
)

// pausable is a hook that delays and records round trips, and holds those with a SET while writes are paused.
type pausable struct {
	mu      sync.Mutex
	resumed chan struct{} // guarded by mu; nil unless writes are paused
	trips   []string      // guarded by mu; the names of their commands
}

func (*pausable) DialHook(next redis.DialHook) redis.DialHook { return next }

func (p *pausable) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if err := p.hold(ctx, cmd); err != nil {
			return err
		}
		return next(ctx, cmd)
	}
}

func (p *pausable) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		if err := p.hold(ctx, cmds...); err != nil {
			return err
		}
		if err := next(ctx, cmds); err != nil {
			return err
		}
		return transfer(ctx, cmds[len(cmds)-1].(transport.Cmd))
	}
}

// transfer takes a millisecond for each 4 KB of the last reply of a pipeline.
func transfer(ctx context.Context, last transport.Cmd) error {
	value, _ := last.Val().(string)
	select {
	case <-time.After(time.Duration(len(value)/4000) * time.Millisecond):
		return nil
	case <-ctx.Done():
		last.SetVal(nil)
		last.SetErr(ctx.Err())
		return ctx.Err()
	}
}

func (p *pausable) hold(ctx context.Context, cmds ...redis.Cmder) error {
	var names []string
	for _, cmd := range cmds {
		names = append(names, cmd.Name())
	}
	if !slices.Contains([]string{"get", "mget", "set"}, names[0]) {
		return nil
	}
	p.mu.Lock()
	p.trips = append(p.trips, strings.Join(names, " "))
	resumed := p.resumed
	p.mu.Unlock()

	time.Sleep(tripTime)
	if resumed == nil || !slices.Contains(names, "set") {
		return nil
	}
	select {
	case <-resumed:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (p *pausable) pause() (resume func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.resumed = make(chan struct{})
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		close(p.resumed)
		p.resumed = nil
	}
}

// takeTrips returns the round trips since its last call, sorted.
func (p *pausable) takeTrips() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	trips := p.trips
	p.trips = nil
	slices.Sort(trips)
	return trips
}

// pair is a client for reads and one for writes, in fake time. The value of each key from k0 to k9 is its name.
type pair struct {
	*pausable
	t           *testing.T
	rdb         *redis.Client
	read, write *transport.Client
	calls       sync.WaitGroup
}

func withPair(t *testing.T, f func(t *testing.T, p *pair)) {
	synctest.Test(t, func(t *testing.T) {
		rdb := newMemoryServer(t).client()
		fill(t, rdb, "k", 10)
		p := &pair{pausable: new(pausable), t: t, rdb: rdb}
		rdb.AddHook(p.pausable)
		p.read = open(t, rdb, readBudget)
		p.write = p.read.With(writeBudget)
		defer p.write.Close(ample)
		synctest.Wait()
		p.set("v")
		p.calls.Wait()
		p.takeTrips()
		f(t, p)
		p.calls.Wait()
	})
}

// finished is the result of a call, which is set when the call has returned.
type finished struct {
	err  error
	took time.Duration
}

// start returns when a call is queued or sent.
func (p *pair) start(call func() error) *finished {
	f := &finished{err: errors.New("the call has not returned")}
	p.calls.Go(func() {
		began := time.Now()
		f.err = call()
		f.took = time.Since(began)
	})
	synctest.Wait()
	return f
}

func (p *pair) set(value string) *finished {
	return p.start(func() error { return setKey(p.t.Context(), p.write, "written", value) })
}

func setKey(ctx context.Context, c *transport.Client, key, value string) error {
	set := transport.NewCommand(ctx, "set", key, value)
	if err := c.Do(ctx, set); err != nil {
		return err
	}
	return set.Err()
}

func (p *pair) get(valueSize int64, keys ...string) *finished {
	return p.start(func() error { return checkNames(p.t.Context(), p.read, valueSize, keys...) })
}

// checkNames reads keys whose values are their names.
func checkNames(ctx context.Context, c *transport.Client, valueSize int64, keys ...string) error {
	reads := make([]transport.Read, len(keys))
	if err := c.GetMany(ctx, keys, valueSize, reads); err != nil {
		return err
	}
	for i, read := range reads {
		if read.Value != keys[i] || read.Err != nil {
			return fmt.Errorf("%s = %q, %v", keys[i], read.Value, read.Err)
		}
	}
	return nil
}

// occupy starts a direct read and one for each worker, so that further calls wait.
func (p *pair) occupy() {
	for p.read.Busy() < 2 {
		p.get(0, "k0")
	}
	p.takeTrips()
}

func (p *pair) checkTrips(want ...string) {
	p.t.Helper()
	if got := p.takeTrips(); !slices.Equal(got, want) {
		p.t.Errorf("round trips %q, want %q", got, want)
	}
}

func (p *pair) checkSuccess(within time.Duration, calls ...*finished) {
	p.t.Helper()
	for i, f := range calls {
		if f.err != nil || f.took > within {
			p.t.Errorf("call %d returned %v after %v, want success within %v", i, f.err, f.took, within)
		}
	}
}

func TestGuests_ShareOnlySmallRoundTripsOnShortLinks(t *testing.T) {
	for name, tt := range map[string]struct {
		written, read int // bytes
		distance      time.Duration
		shared        bool
	}{
		"small":        {100, 100, tripTime, true},
		"large fill":   {20_000, 100, tripTime, false},
		"large read":   {100, 40_000, tripTime, false},
		"distant node": {100, 100, 5 * tripTime, false},
	} {
		t.Run(name, func(t *testing.T) {
			withPair(t, func(t *testing.T, p *pair) {
				p.occupy()
				p.read.SetDistance(tt.distance)
				value := strings.Repeat("x", tt.written)
				calls := []*finished{p.get(int64(tt.read), "k1", "k2"), p.set(value), p.get(0, "k3"), p.set(value)}
				p.calls.Wait()
				p.checkSuccess(2*tripTime, calls...)
				trips := p.takeTrips()
				mixed := slices.ContainsFunc(trips, func(trip string) bool { return strings.HasSuffix(trip, "set mget") })
				if mixed != tt.shared || mixed && len(trips) != 1 {
					t.Errorf("round trips %q, want one for all calls: %v", trips, tt.shared)
				}
			})
		})
	}
}

func TestGuests_StayHomeWhileTheHostIsIdle(t *testing.T) {
	withPair(t, func(t *testing.T, p *pair) {
		p.set("v")
		p.calls.Wait()
		if reads, writes := p.read.Trips(), p.write.Trips(); reads != 0 || writes != 2 {
			t.Errorf("the clients made %d and %d round trips, want 0 and 2", reads, writes)
		}
	})
}

func TestGuests_KeepTheirOwnBudget(t *testing.T) {
	withPair(t, func(t *testing.T, p *pair) {
		resume := p.pause()
		defer resume()
		p.occupy()
		lease := p.start(func() error { return setKey(t.Context(), p.read, "lease", "v") })
		write := p.set("v")
		p.calls.Wait()
		p.checkTrips("set set")
		if lease.err != transport.ErrBudget || lease.took != readBudget {
			t.Errorf("the call of the host returned %v after %v, want a timeout after %v", lease.err, lease.took, readBudget)
		}
		if write.err != transport.ErrBudget || write.took != writeBudget {
			t.Errorf("the guest returned %v after %v, want a timeout after %v", write.err, write.took, writeBudget)
		}
	})
}

func TestGuests_PausedWritesDoNotHoldUpReads(t *testing.T) {
	withPair(t, func(t *testing.T, p *pair) {
		resume := p.pause()
		p.occupy()
		caught := []*finished{p.get(0, "k1", "k2"), p.get(0, "k3")}
		writes := []*finished{p.set("v")}
		time.Sleep(3 * tripTime / 2)
		writes = append(writes, p.set("v")) // blocks the other worker
		time.Sleep(2 * stallDelay)
		synctest.Wait()
		p.checkTrips("mget", "set", "set mget")
		p.checkSuccess(stallDelay+2*tripTime, caught...)

		var later []*finished
		for range 20 { // for longer than the budget of a read
			later = append(later, p.get(0, "k4"), p.get(0, "k5"))
			writes = append(writes, p.set("v"))
			time.Sleep(stallDelay)
		}
		resume()
		p.calls.Wait()
		p.checkSuccess(tripTime, later...)
		p.checkSuccess(writeBudget, writes...)

		p.set("v") // shows that the pause is over
		p.calls.Wait()
		p.occupy()
		p.get(0, "k1")
		p.set("v")
		p.calls.Wait()
		p.checkTrips("set get")
	})
}

func TestGuests_LargeValueIsReadOnceAndFailsNoWrite(t *testing.T) {
	for name, tt := range map[string]struct {
		bytes int
		want  transport.Class
	}{
		"within the budget of a read": {200_000, transport.OK},
		"beyond that of a write":      {2_000_000, transport.Timeout},
	} {
		t.Run(name, func(t *testing.T) {
			withPair(t, func(t *testing.T, p *pair) {
				if err := p.rdb.Append(t.Context(), "large", strings.Repeat("x", tt.bytes)).Err(); err != nil {
					t.Fatal(err)
				}
				p.occupy()
				read := p.start(func() error {
					_, err := p.read.Get(t.Context(), "large")
					return err
				})
				write := p.set("v")
				p.calls.Wait()
				p.checkTrips("set get")
				checkClass(t, read.err, tt.want)
				p.checkSuccess(writeBudget+time.Millisecond, write)

				p.set("v") // is answered promptly
				p.calls.Wait()
				p.occupy()
				p.get(0, "k1")
				p.set("v")
				p.calls.Wait()
				p.checkTrips("get", "set")
			})
		})
	}
}

func TestGuests_GoHomeIfTheHostHangs(t *testing.T) {
	withPair(t, func(t *testing.T, p *pair) {
		resume := p.pause()
		defer resume()
		for range 2 {
			p.start(func() error { return setKey(t.Context(), p.read, "lease", "v") })
		}
		other := p.start(func() error { return p.write.Do(t.Context(), transport.NewCommand(t.Context(), "get", "k0")) })
		p.calls.Wait()
		p.checkSuccess(stallDelay+tripTime, other)
		if trips := p.write.Trips(); trips != 2 {
			t.Errorf("the guest's own client made %d round trips, want 2", trips)
		}
	})
}

func TestGuests_AreNotSentAfterTheirCallerHasLeft(t *testing.T) {
	withPair(t, func(t *testing.T, p *pair) {
		p.occupy()
		ctx, cancel := context.WithCancel(t.Context())
		write := p.start(func() error { return setKey(ctx, p.write, "written", "v") })
		cancel()
		p.calls.Wait()
		time.Sleep(writeBudget)
		p.checkTrips()
		checkClass(t, write.err, transport.Caller)
	})
}

func TestGuests_BelongToTheirOwnClientWhenItCloses(t *testing.T) {
	withPair(t, func(t *testing.T, p *pair) {
		p.occupy()
		before := p.set("v")
		if left := p.write.Close(0); left != 1 {
			t.Errorf("Close left %d calls, want the guest", left)
		}
		after := p.set("v")
		p.calls.Wait()
		p.checkSuccess(2*tripTime, before)
		checkClass(t, after.err, transport.Closed)
	})
}

// TestGuests_ReadsSucceedWhileRedisPausesWrites pauses a busy server several times, so that some round trips with reads are caught.
func TestGuests_ReadsSucceedWhileRedisPausesWrites(t *testing.T) {
	for name, start := range map[string]func(t *testing.T) (redis.UniversalClient, []*redistest.Server){
		"standalone": func(t *testing.T) (redis.UniversalClient, []*redistest.Server) {
			server := redistest.Start(t)
			return server.Client(t), []*redistest.Server{server}
		},
		"cluster": func(t *testing.T) (redis.UniversalClient, []*redistest.Server) {
			cluster := redistest.StartCluster(t)
			return cluster.Client(t), cluster.Nodes()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			rdb, servers := start(t)
			fill(t, rdb, "k", 16)
			read := open(t, rdb, ample/2)
			write := read.With(time.Minute)
			defer write.Close(ample)

			var callers sync.WaitGroup
			defer callers.Wait()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			repeat := func(call func() error) *atomic.Int64 {
				calls := new(atomic.Int64)
				callers.Go(func() {
					for ; ; calls.Add(1) {
						err := call()
						if ctx.Err() != nil {
							return
						}
						if err != nil {
							t.Error(err)
						}
					}
				})
				return calls
			}
			var readers, writers []*atomic.Int64
			for i := range 16 {
				readers = append(readers, repeat(func() error { return checkNames(ctx, read, 0, fmt.Sprint("k", i)) }))
				writers = append(writers, repeat(func() error { return setKey(ctx, write, fmt.Sprint("w", i), "v") }))
			}
			awaitProgress := func(callers []*atomic.Int64) {
				for _, calls := range callers {
					goal := calls.Load() + 5
					eventually(t, "further calls", func() bool { return calls.Load() >= goal })
				}
			}
			sendToAll := func(args ...any) {
				for _, server := range servers {
					if err := server.Admin().Do(ctx, args...).Err(); err != nil {
						t.Fatal(err)
					}
				}
			}

			for range 3 {
				awaitProgress(writers)
				sendToAll("client", "pause", time.Minute.Milliseconds(), "write")
				awaitProgress(readers)
				sendToAll("client", "unpause")
			}
		})
	}
}
