package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// childVariable makes the test binary run the shop.
const childVariable = "SHOP_TEST_CHILD"

// startProcess runs a shop in its own process and returns its address.
func startProcess(t *testing.T, env []string, args ...string) string {
	cmd := exec.CommandContext(t.Context(), os.Args[0], append(args, "-addr=127.0.0.1:0", "-operators=127.0.0.1:0", "-rate=0")...)
	cmd.Env, cmd.Stderr = append(env, childVariable+"=1"), os.Stderr
	out, err := cmd.StdoutPipe()
	if err := errors.Join(err, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Wait() })
	var line struct{ Msg, Addr, Error string }
	for log := json.NewDecoder(out); line.Msg != "listening"; {
		if err := log.Decode(&line); err != nil {
			t.Fatalf("%v after %+v", err, line)
		}
	}
	go func() {
		for lines := bufio.NewScanner(out); lines.Scan(); {
			if strings.Contains(lines.Text(), `"error"`) {
				fmt.Fprintln(os.Stderr, lines.Text())
			}
		}
	}()
	return line.Addr
}

func TestConsistency_ReadYourWrites(t *testing.T) {
	servers := realServers(t)
	// By default, a standby that has been behind for 30 s cancels queries that conflict with replay.
	standby := servers.postgres.Standby(t, "recovery_min_apply_delay=200ms", "max_standby_streaming_delay=-1")
	link := redistest.NewProxy(t, servers.redis.Addr())
	link.Only("subscribe")
	link.Delay(redistest.ToClient, 5*time.Millisecond)
	env := []string{"REDIS_URL=redis://" + link.Addr(), "DATABASE_URL=" + servers.postgres.URL, "REPLICA_URL=" + standby.URL}
	for _, c := range []struct {
		flag  string
		pairs int
		stale bool
	}{{"-replica-lag=2s", 10_000, false}, {"-sessions=false", 500, true}, {"-replica-lag=0", 500, true}, {"-sessions=false -replica-lag=0", 500, true}} {
		t.Run(c.flag, func(t *testing.T) {
			backends := []string{startProcess(t, env, strings.Fields(c.flag)...), startProcess(t, env, strings.Fields(c.flag)...)}
			var next, stale atomic.Int64
			const users = 4
			balancer := httptest.NewServer(&httputil.ReverseProxy{
				Transport: &http.Transport{MaxIdleConnsPerHost: users},
				Rewrite:   func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: backends[next.Add(1)%2]}) },
			})
			defer balancer.Close()
			var running sync.WaitGroup
			for id := range int64(users) {
				jar, _ := cookiejar.New(nil)
				user := &shop{url: balancer.URL, client: &http.Client{Jar: jar, Transport: new(http.Transport)}}
				running.Go(func() {
					for n := range c.pairs / users {
						written := user.put(t, id+1, int64(n))
						if read, status := user.get(t, id+1); status != http.StatusOK {
							t.Errorf("status %d", status)
						} else if read != written {
							stale.Add(1)
						}
					}
				})
			}
			running.Wait()
			// Without sessions, staleness depends on a race with the message, so it is only reported.
			if t.Logf("%d of %d reads were stale", stale.Load(), c.pairs); stale.Load() > 0 != c.stale && c.flag != "-sessions=false" {
				t.Fail()
			}
		})
	}
}
