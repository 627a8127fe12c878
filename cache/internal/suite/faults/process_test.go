package faults

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"go.uber.org/goleak"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// roleVariable makes a copy of the test binary run one of the roles below instead of the tests.
const roleVariable = "NEARSIDE_TEST_ROLE"

// Roles of a child process.
const (
	roleMember = "member" // has a cache, and reads commands from standard input
	rolePaused = "paused" // see playPaused
	roleIdler  = "idler"  // imports the package without using it
)

// play runs a role and returns the exit code of the process.
func play(role string) int {
	switch role {
	case roleMember:
		return playMember(os.Getenv("NEARSIDE_TEST_REDIS"), os.Getenv("NEARSIDE_TEST_NAMESPACE"), os.Stdin, os.Stdout)
	case rolePaused:
		return playPaused(os.Getenv("NEARSIDE_TEST_REDIS"), os.Getenv("NEARSIDE_TEST_NAMESPACE"))
	case roleIdler:
		if err := goleak.Find(); err != nil {
			fmt.Println(err)
			return 1
		}
		return 0
	}
	return 2
}

// memberLeaseTTL is the LeaseTTL of members.
const memberLeaseTTL = 400 * time.Millisecond

// playMember reads one command per line until EOF. Its source is a string in Redis, shared by all members. It
// prints "loaded" when a load has read the source, and then "got VALUE".
//
//	get KEY        starts a Get in the background
//	held get KEY   the same, with a load that waits for open after it has read the source
//	open           releases that load
//	settle         waits for those Gets and their fills, and writes "settled"
//	close          closes the client, and writes "closed"
func playMember(addr, namespace string, in io.Reader, out io.Writer) int {
	var mu sync.Mutex
	say := func(format string, args ...any) {
		mu.Lock()
		defer mu.Unlock()
		fmt.Fprintf(out, format+"\n", args...)
	}
	rdb := redis.NewClient(&redis.Options{Addr: addr})
	defer rdb.Close()
	type heldKey struct{}
	opened := make(chan struct{})
	client, err := cache.Open(rdb, cache.Config{
		Namespace: namespace, ReadBudget: Patience, WriteBudget: Patience, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return 3
	}
	defer client.Close()
	users, err := cache.New(client, "users", cache.Single(func(ctx context.Context, key string) (string, error) {
		row, err := rdb.Get(ctx, namespace+"row:"+key).Result()
		if errors.Is(err, redis.Nil) {
			err = cache.ErrNotFound
		}
		say("loaded")
		if ctx.Value(heldKey{}) != nil {
			<-opened
		}
		return row, err
	}), cache.Policy{TTL: 10 * time.Minute, LeaseTTL: memberLeaseTTL})
	if err != nil {
		return 3
	}

	var gets sync.WaitGroup
	for lines := bufio.NewScanner(in); lines.Scan(); {
		command, key, _ := strings.Cut(lines.Text(), " ")
		ctx := context.Background()
		if command == "held" {
			ctx = context.WithValue(ctx, heldKey{}, true)
			command, key, _ = strings.Cut(key, " ")
		}
		switch command {
		case "get":
			gets.Go(func() {
				v, err := users.Get(ctx, key)
				if err != nil {
					v = "error: " + err.Error()
				}
				say("got %s", v)
			})
		case "open":
			close(opened)
		case "settle":
			gets.Wait()
			if !redistest.Within(Patience, func() bool { return users.Stats().InFlight == 0 }) {
				return 3
			}
			say("settled")
		case "close":
			if err := client.Close(); err != nil {
				return 3
			}
			say("closed")
		}
	}
	return 0
}

// process is a copy of this test binary in a role.
type process struct {
	cmd   *exec.Cmd
	stdin io.WriteCloser
	lines chan string
}

// startMember starts a member process. It is killed when the test ends, even if the test panics or the
// process is stopped.
func startMember(t testing.TB, w *World) *process {
	t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), roleVariable+"="+roleMember, "NEARSIDE_TEST_REDIS="+w.Server.Addr(), "NEARSIDE_TEST_NAMESPACE="+w.Namespace)
	cmd.Stderr = os.Stderr
	stdin, err := cmd.StdinPipe()
	MustDo(t, err)
	stdout, err := cmd.StdoutPipe()
	MustDo(t, err)
	MustDo(t, cmd.Start())
	p := &process{cmd: cmd, stdin: stdin, lines: make(chan string, 100)}
	reading := make(chan struct{})
	go func() {
		defer close(reading)
		for s := bufio.NewScanner(stdout); s.Scan(); {
			p.lines <- s.Text()
		}
	}()
	// The shell kills the member when this process exits and closes the pipe, so a stopped member cannot
	// leak.
	guard := exec.Command("sh", "-c", `read _; kill -9 "$1" 2>/dev/null`, "sh", strconv.Itoa(cmd.Process.Pid))
	guardInput, err := guard.StdinPipe()
	MustDo(t, err)
	MustDo(t, guard.Start())
	t.Cleanup(func() {
		guard.Process.Kill()
		guard.Wait()
		guardInput.Close()
		cmd.Process.Kill()
		<-reading
		cmd.Wait()
	})
	return p
}

// send writes a command.
func (p *process) send(t testing.TB, command string) {
	t.Helper()
	_, err := fmt.Fprintln(p.stdin, command)
	MustDo(t, err)
}

// expect waits for a line of output.
func (p *process) expect(t testing.TB, want string) {
	t.Helper()
	if line := Receive(t, fmt.Sprintf("process %d says %q", p.cmd.Process.Pid, want), p.lines); line != want {
		t.Fatalf("process %d printed %q, want %q", p.cmd.Process.Pid, line, want)
	}
}

// stop suspends the process and waits until it has stopped.
func (p *process) stop(t testing.TB) {
	t.Helper()
	MustDo(t, p.cmd.Process.Signal(syscall.SIGSTOP))
	for {
		var status syscall.WaitStatus
		_, err := syscall.Wait4(p.cmd.Process.Pid, &status, syscall.WUNTRACED, nil)
		if errors.Is(err, syscall.EINTR) {
			continue
		}
		MustDo(t, err)
		if !status.Stopped() {
			t.Fatalf("process %d ended: %v", p.cmd.Process.Pid, status)
		}
		return
	}
}

// resume continues a stopped process.
func (p *process) resume(t testing.TB) {
	t.Helper()
	MustDo(t, p.cmd.Process.Signal(syscall.SIGCONT))
}
