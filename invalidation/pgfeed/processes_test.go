package pgfeed_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/pgfeed"
)

func newRedisClient(addr string) *redis.Client { return redis.NewClient(&redis.Options{Addr: addr}) }

// role selects the behavior of a child process.
const role = "PGFEED_TEST_ROLE"

// runRole runs the role of a child process, which usually ends by being killed.
func runRole() {
	args := strings.Fields(os.Getenv(role))
	if len(args) == 0 {
		return
	}
	err := errors.New("no such role")
	switch url, redisAddr, namespace := args[1], args[2], args[3]; args[0] {
	case "writer":
		err = writeAndDie(url, redisAddr, namespace, args[4])
	case "feeder":
		err = feedUntilKilled(url, redisAddr, namespace)
	}
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}

// writeAndDie commits, and is killed before it can call Invalidate.
func writeAndDie(url, redisAddr, namespace, name string) error {
	p, err := openProcess(url, redisAddr, namespace)
	if err != nil {
		return err
	}
	if _, err := p.pool.Exec(context.Background(), "UPDATE products SET name = $1 WHERE id = 1", name); err != nil {
		return err
	}
	if err := syscall.Kill(os.Getpid(), syscall.SIGKILL); err != nil {
		return err
	}
	return p.products.Invalidate(context.Background(), 1)
}

func feedUntilKilled(url, redisAddr, namespace string) error {
	p, err := openProcess(url, redisAddr, namespace)
	if err != nil {
		return err
	}
	f, err := pgfeed.New(pgfeed.Config{ConnString: url, Slot: "shop", Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	pgfeed.Keys(f, "products", p.products, byID)
	return f.Run(context.Background())
}

func (w *world) start(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	c := exec.Command(os.Args[0])
	c.Env = append(os.Environ(), role+"="+strings.Join(append([]string{args[0], w.postgres.URL, w.redis.Addr(), w.namespace}, args[1:]...), " "))
	c.Stderr = os.Stderr
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	return c
}

// kills is how many processes die in each test.
var kills = flag.Int("pgfeed.kills", 25, "how many processes die in each test")

// TestCrash_WriterAfterCommit_Long checks that other processes usually see the row within a second, rather than
// after the one-hour TTL.
func TestCrash_WriterAfterCommit_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := newWorld(t)
	a, _, _ := w.withFeed(t)
	b := w.process(t)
	var longest time.Duration
	for n := range *kills {
		before := a.get(t, 1) + b.get(t, 1)
		name := fmt.Sprint("name", n)
		if err := w.start(t, "writer", name).Wait(); err == nil || !strings.Contains(err.Error(), "killed") {
			t.Fatalf("the writer was not killed: %v", err)
		}
		died := time.Now()
		feedtest.Eventually(t, "both have "+name+" after "+before, func() bool { return a.get(t, 1) == name && b.get(t, 1) == name })
		longest = max(longest, time.Since(died))
	}
	t.Logf("%d writers died; the others had the new row after %v at most", *kills, longest)
}

// TestCrash_FeedLeavesNoStaleEntries_Long checks that no stale entry remains when the feed's process dies in the
// middle of its work.
func TestCrash_FeedLeavesNoStaleEntries_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	w := newWorld(t)
	p := w.process(t)
	feeders := []*exec.Cmd{w.start(t, "feeder"), w.start(t, "feeder")}
	defer func() {
		for _, f := range feeders {
			f.Process.Kill()
			f.Wait()
		}
	}()
	feedtest.Eventually(t, "a feed is reading", func() bool {
		return w.postgres.SQL(t, "SELECT count(*) FROM pg_replication_slots WHERE slot_name = 'shop' AND active") == "1"
	})
	all := make([]int64, 100)
	for i := range all {
		all[i] = int64(i + 1)
	}
	var longest time.Duration
	for n := range *kills {
		if _, err := p.products.GetMany(t.Context(), all); err != nil {
			t.Fatal(err)
		}
		name := fmt.Sprint("name", n)
		if _, err := p.pool.Exec(t.Context(), "UPDATE products SET name = $1", name); err != nil {
			t.Fatal(err)
		}
		committed := time.Now()
		time.Sleep(rand.N(3 * time.Millisecond)) // kill it in the middle of its work
		feeders[0].Process.Kill()
		feeders[0].Wait()
		feeders = append(feeders[1:], w.start(t, "feeder"))
		feedtest.Eventually(t, "all rows are new", func() bool {
			got, err := p.products.GetMany(t.Context(), all)
			if err != nil {
				t.Fatal(err)
			}
			for _, id := range all {
				if got[id] != name {
					return false
				}
			}
			return true
		})
		longest = max(longest, time.Since(committed))
	}
	t.Logf("%d feeders died; all rows were new after %v at most", *kills, longest)
}
