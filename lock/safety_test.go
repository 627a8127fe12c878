package lock_test

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/lock"
)

// These tests check safety from the resource's side, while contending processes are stopped and killed and
// Redis fails.

// These environment variables make a copy of the test binary run as a worker.
const (
	redisVariable    = "NEARSIDE_LOCK_REDIS"    // the topology and address of Redis
	resourceVariable = "NEARSIDE_LOCK_RESOURCE" // the address of the resource, a second Redis without faults
)

const workerTTL = 300 * time.Millisecond

// guardedWrite is a write that the resource refuses if it has seen a higher fence.
var guardedWrite = redis.NewScript(`
	if tonumber(ARGV[1]) < tonumber(redis.call('GET', KEYS[1]) or 0) then return 0 end
	redis.call('SET', KEYS[1], ARGV[1])
	return 1`)

// work acquires the lock repeatedly until in is closed. For each hold it reports the start, end and fence,
// whether the lease was still valid, and whether the resource accepted the write.
func work(in io.Reader, out io.Writer) error {
	kind, address, _ := strings.Cut(os.Getenv(redisVariable), " ")
	rdb := redis.NewClient(&redis.Options{Addr: address})
	if kind == "sentinel" {
		rdb = redis.NewFailoverClient(&redis.FailoverOptions{MasterName: redistest.MasterName, SentinelAddrs: []string{address}})
	}
	defer rdb.Close()
	resource := redis.NewClient(&redis.Options{Addr: os.Getenv(resourceVariable)})
	defer resource.Close()
	l, err := lock.New(rdb, lock.Options{Namespace: "safety", TTL: workerTTL, Budget: 100 * time.Millisecond, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	defer l.Close()
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		_, _ = io.Copy(io.Discard, in)
		cancel()
	}()
	for ctx.Err() == nil {
		lease, err := l.Acquire(ctx, "job")
		if err != nil {
			continue
		}
		from := time.Now().UnixNano()
		time.Sleep(rand.N(30 * time.Millisecond))
		accepted, err := guardedWrite.Run(context.Background(), resource, []string{"safety"}, lease.Fence()).Bool()
		if err != nil && err != redis.Nil {
			return err
		}
		to := time.Now().UnixNano()
		valid := lease.Err() == nil // if valid now, it was also valid at to
		_ = lease.Release(ctx)
		fmt.Fprintln(out, from, to, lease.Fence(), valid, accepted)
	}
	return nil
}

// hold is one report of a worker.
type hold struct {
	from, to        int64
	fence           uint64
	valid, accepted bool
}

// worker is a child process that runs work.
type worker struct {
	cmd   *exec.Cmd
	stdin io.Closer
	ended chan struct{}
}

func startWorker(t *testing.T, where, resource string, report func(hold)) *worker {
	t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), redisVariable+"="+where, resourceVariable+"="+resource)
	cmd.Stderr = io.Discard // go-redis logs its failed dials there
	stdin, err1 := cmd.StdinPipe()
	stdout, err2 := cmd.StdoutPipe()
	if err := cmp.Or(err1, err2, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	w := &worker{cmd: cmd, stdin: stdin, ended: make(chan struct{})}
	go func() {
		defer close(w.ended)
		for lines := bufio.NewScanner(stdout); lines.Scan(); {
			var h hold
			if _, err := fmt.Sscan(lines.Text(), &h.from, &h.to, &h.fence, &h.valid, &h.accepted); err == nil {
				report(h)
			}
		}
		_ = cmd.Wait() // fails if it was killed
	}()
	return w
}

func (w *worker) signal(t *testing.T, signal syscall.Signal) {
	if err := w.cmd.Process.Signal(signal); err != nil {
		t.Error(err)
	}
}

func (w *worker) stop() {
	_ = w.stdin.Close()
	<-w.ended
}

func TestSafety_HoldsUnderFaults_Long(t *testing.T) {
	redistest.Slow(t)
	hold := func() { time.Sleep(workerTTL/3 + rand.N(2*workerTTL)) }
	t.Run("one server", func(t *testing.T) {
		server := redistest.Start(t)
		safety(t, "one "+server.Addr(), true, []func(){
			func() { server.Pause(t); hold(); server.Resume(t) },
			func() { server.KillClients(t, "normal") },
			func() { server.KillClients(t, "pubsub") },
		})
	})
	t.Run("failovers", func(t *testing.T) {
		s := redistest.StartSentinel(t)
		safety(t, "sentinel "+s.Addr(), false, []func(){func() { s.Failover(t); hold() }})
	})
}

// safety runs five contending processes under faults, and checks their reports. After a failover, two may
// hold the lock briefly, so only the order of fences is checked then.
func safety(t *testing.T, where string, alone bool, faults []func()) {
	resource := redistest.Shared(t)
	resource.Admin().Del(t.Context(), "safety")
	var mu sync.Mutex
	var holds []hold
	start := func() *worker {
		return startWorker(t, where, resource.Addr(), func(h hold) {
			mu.Lock()
			defer mu.Unlock()
			holds = append(holds, h)
		})
	}
	var workers []*worker
	for range 5 {
		workers = append(workers, start())
	}
	faults = append(faults,
		func() {
			w := workers[rand.N(len(workers))]
			w.signal(t, syscall.SIGSTOP)
			time.Sleep(workerTTL/3 + rand.N(2*workerTTL))
			w.signal(t, syscall.SIGCONT)
		},
		func() {
			i := rand.N(len(workers))
			w := workers[i]
			w.signal(t, syscall.SIGKILL)
			<-w.ended
			workers[i] = start()
		})
	for end := time.Now().Add(8 * time.Second); time.Now().Before(end); {
		faults[rand.N(len(faults))]()
		time.Sleep(rand.N(workerTTL))
	}
	for _, w := range workers {
		w.stop()
	}
	slices.SortFunc(holds, func(a, b hold) int { return cmp.Compare(a.from, b.from) })
	lost, refused := 0, 0
	var last hold // the valid hold that ended last
	for _, h := range holds {
		if !h.valid {
			lost++
			if !h.accepted {
				refused++
			}
			continue
		}
		if !h.accepted && alone {
			t.Errorf("the resource refused the write of a valid lease: fence %d", h.fence)
		}
		if h.from < last.to && alone {
			t.Errorf("two held the lock for %v: fences %d and %d", time.Duration(min(h.to, last.to)-h.from), last.fence, h.fence)
		}
		if h.from > last.to && h.fence <= last.fence {
			t.Errorf("the fence went from %d to %d", last.fence, h.fence)
		}
		if h.to > last.to {
			last = h
		}
	}
	t.Logf("%d holds, %d lost, %d late writes refused", len(holds), lost, refused)
	if len(holds) < 100 {
		t.Errorf("only %d holds", len(holds))
	}
}

// TestHistory_IsLinearizable checks that every result is one that a single lock could have given.
func TestHistory_IsLinearizable(t *testing.T) {
	server := redistest.Shared(t)
	proxy := redistest.NewProxy(t, server.Addr())
	proxy.Delay(redistest.ToClient, time.Millisecond) // so that calls overlap
	type call struct {
		release bool
		who     int
	}
	model := porcupine.Model{
		Init: func() any { return 0 }, // the current holder
		Step: func(state, input, output any) (bool, any) {
			c, ok := input.(call), output.(bool)
			switch {
			case c.release:
				return state == c.who && ok, 0
			case ok:
				return state == 0, c.who
			}
			return state != 0, state
		},
		Equal: func(a, b any) bool { return a == b },
	}
	var mu sync.Mutex
	var history []porcupine.Operation
	began := time.Now()
	do := func(c call, f func() bool) {
		from := time.Since(began).Nanoseconds()
		ok := f()
		to := time.Since(began).Nanoseconds()
		mu.Lock()
		defer mu.Unlock()
		history = append(history, porcupine.Operation{ClientId: c.who, Input: c, Output: ok, Call: from, Return: to})
	}
	var all sync.WaitGroup
	for who := 1; who <= 6; who++ {
		l := newLocker(t, server.Client(t, through(proxy)), lock.Options{})
		all.Go(func() {
			for range 60 {
				var lease *lock.Lease
				do(call{false, who}, func() bool {
					var err error
					lease, err = l.TryAcquire(t.Context(), "job")
					if err != nil && !errors.Is(err, lock.ErrBusy) {
						t.Error(err)
					}
					return err == nil
				})
				if lease != nil {
					do(call{true, who}, func() bool { return lease.Release(t.Context()) == nil })
				}
			}
		})
	}
	all.Wait()
	if result := porcupine.CheckOperationsTimeout(model, history, 30*time.Second); result != porcupine.Ok {
		t.Errorf("a history of %d calls: %v", len(history), result)
	}
}
