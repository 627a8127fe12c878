package cache_test

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// playPaused caches a key, stops itself, and prints the first value that it reads after SIGCONT.
func playPaused(addr, namespace string) int {
	runtime.GOMAXPROCS(1) // the read runs before the clock's ticker and the subscriber
	localTTL, _ := time.ParseDuration(os.Getenv("NEARSIDE_TEST_LOCAL_TTL"))
	client, err := cache.Open(redis.NewClient(&redis.Options{Addr: addr}), cache.Config{Namespace: namespace, ReadBudget: patience})
	if err != nil || !redistest.Within(patience, client.Bus().Live) {
		return 3
	}
	var row atomic.Value
	row.Store(v1)
	load := func(context.Context, string) (string, error) { return row.Load().(string), nil }
	users, err := cache.New(client, "users", cache.Single(load), cache.Policy{TTL: time.Hour, LocalTTL: localTTL},
		cache.Hooks[string, string]{Tags: func(string, string) []string { return []string{"tag"} }})
	if err != nil || !redistest.Within(patience, func() bool {
		r, _ := users.GetResult(context.Background(), "k")
		return r.Tier == cache.TierLocal
	}) {
		return 3
	}
	row.Store(v2)
	fmt.Println("cached")
	paused := time.Now()
	syscall.Kill(os.Getpid(), syscall.SIGSTOP)
	for time.Since(paused) < time.Second { // the signal may take effect after Kill returns
	}
	v, _ := users.Get(context.Background(), "k")
	fmt.Println(v)
	return 0
}

func TestPause_FirstReadIsCurrent(t *testing.T) {
	t.Parallel()
	type child struct {
		name string
		cmd  *exec.Cmd
		out  *bufio.Scanner
	}
	var children []child
	for _, localTTL := range []string{"1s", "1m"} {
		for scope, invalidate := range map[string]func(*instance) error{
			"key":   func(i *instance) error { return i.Invalidate(t.Context(), "k") },
			"cache": func(i *instance) error { return i.InvalidateAll(t.Context()) },
			"tag":   func(i *instance) error { return i.client.InvalidateTags(t.Context(), "tag") },
		} {
			w := newWorld(t)
			cmd := exec.CommandContext(t.Context(), os.Args[0])
			cmd.Env = append(os.Environ(), roleVariable+"="+rolePaused, "NEARSIDE_TEST_REDIS="+w.server.Addr(),
				"NEARSIDE_TEST_NAMESPACE="+w.namespace, "NEARSIDE_TEST_LOCAL_TTL="+localTTL)
			stdout, err := cmd.StdoutPipe()
			mustDo(t, err)
			mustDo(t, cmd.Start())
			t.Cleanup(func() { cmd.Wait() })
			out := bufio.NewScanner(stdout)
			if !out.Scan() {
				t.Fatal("the process did not start")
			}
			writer := w.instance(t, withHeartbeat(slowHeartbeat))
			writer.awaitLive(t)
			mustDo(t, invalidate(writer))
			children = append(children, child{scope + ", LocalTTL " + localTTL, cmd, out})
		}
	}
	time.Sleep(2 * time.Second) // the length of the pause
	for _, c := range children {
		mustDo(t, c.cmd.Process.Signal(syscall.SIGCONT))
		if c.out.Scan(); c.out.Text() != v2 {
			t.Errorf("%s: first read = %q, want %q", c.name, c.out.Text(), v2)
		}
	}
}
