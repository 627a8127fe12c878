// Leader demonstrates leader election among three processes.
//
//	go run -C examples ./leader
//
// The leader holds a lock and works under the lease's context. The first leader is suspended (SIGSTOP)
// and steps down as soon as it resumes. The second is killed (SIGKILL). Another process takes over
// each time.
//
// Redis is embedded unless REDIS_URL is set.
package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/lock"
)

const ttl = time.Second

// memberVariable makes the program run as one of the three processes.
const memberVariable = "LEADER_MEMBER"

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	var err error
	if os.Getenv(memberVariable) != "" {
		err = member(ctx, os.Getenv("REDIS_URL"), os.Stdout)
	} else {
		err = run(ctx, os.Stdout)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "leader:", err)
		os.Exit(1)
	}
}

// member repeatedly waits for the lock and leads until it loses it.
func member(ctx context.Context, url string, out io.Writer) error {
	options, err := redis.ParseURL(url)
	if err != nil {
		return fmt.Errorf("REDIS_URL: %w", err)
	}
	rdb := redis.NewClient(options)
	defer rdb.Close()
	locker, err := lock.New(rdb, lock.Options{Namespace: "leader", TTL: ttl, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	defer locker.Close()
	for ctx.Err() == nil {
		err := locker.Do(ctx, "leader", func(ctx context.Context, lease *lock.Lease) error {
			fmt.Fprintln(out, "leads with token", lease.Fence())
			<-ctx.Done() // the leader's work goes here, under ctx
			return nil
		})
		if errors.Is(err, lock.ErrLost) {
			fmt.Fprintln(out, "is no longer the leader")
		}
	}
	return nil
}

// event is a line that a process has printed.
type event struct {
	who  int
	text string
}

// process is a running member.
type process struct {
	*exec.Cmd
	who int
}

func run(ctx context.Context, out io.Writer) error {
	url := os.Getenv("REDIS_URL")
	if url == "" {
		server, err := miniredis.Run()
		if err != nil {
			return err
		}
		defer server.Close()
		server.ClockTTL(true) // expire keys in real time
		url = "redis://" + server.Addr()
	}
	events := make(chan event, 100)
	var all []process
	defer func() {
		for _, p := range all {
			_ = p.Process.Kill()
			_ = p.Wait() // fails because it was killed
		}
	}()
	for who := 1; who <= 3; who++ {
		p, err := start(who, url, events)
		if err != nil {
			return err
		}
		all = append(all, p)
	}

	began := time.Now()
	await := func(what string, ok func(event) bool) (event, error) {
		for {
			select {
			case e := <-events:
				fmt.Fprintf(out, "%5.1f s  process %d %s\n", time.Since(began).Seconds(), e.who, e.text)
				if ok(e) {
					return e, nil
				}
			case <-time.After(10 * time.Second):
				return event{}, fmt.Errorf("timed out waiting for %s", what)
			case <-ctx.Done():
				return event{}, ctx.Err()
			}
		}
	}
	leads := func(not int) func(event) bool {
		return func(e event) bool { return e.who != not && strings.HasPrefix(e.text, "leads with") }
	}
	say := func(format string, args ...any) {
		fmt.Fprintf(out, "%5.1f s  %s\n", time.Since(began).Seconds(), fmt.Sprintf(format, args...))
	}

	first, err := await("a first leader", leads(0))
	if err != nil {
		return err
	}
	say("process %d is stopped", first.who)
	if err := all[first.who-1].Process.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	second, err := await("a second leader", leads(first.who))
	if err != nil {
		return err
	}
	say("process %d is resumed", first.who)
	if err := all[first.who-1].Process.Signal(syscall.SIGCONT); err != nil {
		return err
	}
	if _, err := await("the first leader to step down", func(e event) bool { return e.who == first.who && e.text == "is no longer the leader" }); err != nil {
		return err
	}
	say("process %d is killed", second.who)
	if err := all[second.who-1].Process.Kill(); err != nil {
		return err
	}
	_, err = await("a third leader", leads(second.who))
	return err
}

// start runs this program again as a member.
func start(who int, url string, events chan<- event) (process, error) {
	self, err := os.Executable()
	if err != nil {
		return process{}, err
	}
	p := process{exec.Command(self), who}
	p.Env = append(os.Environ(), memberVariable+"=1", "REDIS_URL="+url)
	stdout, err := p.StdoutPipe()
	if err = cmp.Or(err, p.Start()); err != nil {
		return p, err
	}
	go func() { // ends with the process
		for lines := bufio.NewScanner(stdout); lines.Scan(); {
			events <- event{who, lines.Text()}
		}
	}()
	return p, nil
}
