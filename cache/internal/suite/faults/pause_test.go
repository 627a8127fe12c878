package faults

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
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// playPaused caches a key, stops itself, and prints the first value that it reads after SIGCONT.
func playPaused(addr, namespace string) int {
	runtime.GOMAXPROCS(1) // the read runs before the clock's ticker and the subscriber
	localTTL, _ := time.ParseDuration(os.Getenv("NEARSIDE_TEST_LOCAL_TTL"))
	client, err := cache.Open(redis.NewClient(&redis.Options{Addr: addr}), cache.Config{Namespace: namespace, ReadBudget: Patience})
	if err != nil || !redistest.Within(Patience, client.Bus().Live) {
		return 3
	}
	var row atomic.Value
	row.Store(V1)
	load := func(context.Context, string) (string, error) { return row.Load().(string), nil }
	users, err := cache.New(client, "users", cache.Single(load), cache.Policy{TTL: time.Hour, LocalTTL: localTTL},
		cache.Hooks[string, string]{Tags: func(string, string) []string { return []string{"tag"} }})
	if err != nil || !redistest.Within(Patience, func() bool {
		r, _ := users.GetResult(context.Background(), "k")
		return r.Tier == cache.TierLocal
	}) {
		return 3
	}
	row.Store(V2)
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
		for scope, invalidate := range map[string]func(*Instance) error{
			"key":   func(i *Instance) error { return i.Invalidate(t.Context(), "k") },
			"cache": func(i *Instance) error { return i.InvalidateAll(t.Context()) },
			"tag":   func(i *Instance) error { return i.Client.InvalidateTags(t.Context(), "tag") },
		} {
			w := NewWorld(t)
			cmd := exec.CommandContext(t.Context(), os.Args[0])
			cmd.Env = append(os.Environ(), roleVariable+"="+rolePaused, "NEARSIDE_TEST_REDIS="+w.Server.Addr(),
				"NEARSIDE_TEST_NAMESPACE="+w.Namespace, "NEARSIDE_TEST_LOCAL_TTL="+localTTL)
			stdout, err := cmd.StdoutPipe()
			MustDo(t, err)
			MustDo(t, cmd.Start())
			t.Cleanup(func() { cmd.Wait() })
			out := bufio.NewScanner(stdout)
			if !out.Scan() {
				t.Fatal("the process did not start")
			}
			writer := w.Instance(t, WithHeartbeat(SlowHeartbeat))
			writer.AwaitLive(t)
			MustDo(t, invalidate(writer))
			children = append(children, child{scope + ", LocalTTL " + localTTL, cmd, out})
		}
	}
	time.Sleep(2 * time.Second) // the length of the pause
	for _, c := range children {
		MustDo(t, c.cmd.Process.Signal(syscall.SIGCONT))
		if c.out.Scan(); c.out.Text() != V2 {
			t.Errorf("%s: first read = %q, want %q", c.name, c.out.Text(), V2)
		}
	}
}
