package history

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation"
)

// These environment variables make a copy of the test binary run as a member, for faults that stop a whole
// process.
const (
	memberVariable = "NEARSIDE_HISTORY_MEMBER" // the namespace
	redisVariable  = "NEARSIDE_HISTORY_REDIS"  // the kind of the topology, and its addresses
	sourceVariable = "NEARSIDE_HISTORY_SOURCE" // the address of the database
)

func TestMain(m *testing.M) {
	if namespace := os.Getenv(memberVariable); namespace != "" {
		if err := playMember(namespace, os.Stdin, os.Stdout); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	redistest.Run(m)
}

// playMember reads one command per line, and replies with "= VALUE" or "! ERROR". It also prints "mark
// KEY/VERSION" when it receives a mark.
//
//	get KEY                 a Get
//	invalidate KEY VERSION  an Invalidate, followed by a mark
//	all KEY VERSION ...     an InvalidateAll, or InvalidateTags, followed by a mark for each key
func playMember(namespace string, in io.Reader, out io.Writer) error {
	redis.SetLogger(mute{})
	rdb := dial(os.Getenv(redisVariable))
	defer rdb.Close()
	source := redis.NewClient(&redis.Options{Addr: os.Getenv(sourceVariable)})
	defer source.Close()
	c, err := open(rdb, database{source}, namespace, true)
	if err != nil {
		return err
	}
	client := c.client
	defer client.Close()
	var mu sync.Mutex
	say := func(format string, args ...any) {
		mu.Lock()
		defer mu.Unlock()
		fmt.Fprintf(out, format+"\n", args...)
	}
	client.Bus().Subscribe(marksName, invalidation.Handler{Keys: func(marks []string) {
		for _, m := range marks {
			if client.Bus().Live() {
				say("mark %s", m)
			}
		}
	}})
	ctx := context.Background()
	for lines := bufio.NewScanner(in); lines.Scan(); {
		word := strings.Fields(lines.Text())
		value, err := "", error(nil)
		switch word[0] {
		case "get":
			value, err = c.of(word[1]).Get(ctx, word[1])
		case "invalidate":
			if err = c.rows.Invalidate(ctx, word[1]); err == nil {
				version, _ := strconv.Atoi(word[2])
				c.mark(ctx, rdb, word[1], version)
			}
		case "all":
			versions := map[string]int{}
			for i := 1; i < len(word); i += 2 {
				versions[word[i]] = 0
			}
			err = c.drop(ctx, versions)
			for i := 1; i < len(word) && err == nil; i += 2 {
				version, _ := strconv.Atoi(word[i+1])
				c.mark(ctx, rdb, word[i], version)
			}
		}
		if err != nil {
			say("! %s", strings.ReplaceAll(err.Error(), "\n", " "))
		} else {
			say("= %s", value)
		}
	}
	return nil
}

// dial makes a client from a kind and addresses.
func dial(where string) redis.UniversalClient {
	kind, list, _ := strings.Cut(where, " ")
	addrs := strings.Split(list, ",")
	switch kind {
	case "sentinel":
		return redis.NewFailoverClient(&redis.FailoverOptions{MasterName: redistest.MasterName, SentinelAddrs: addrs})
	case "cluster":
		return redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrs})
	}
	return redis.NewClient(&redis.Options{Addr: addrs[0]})
}

// member is an instance in a child process.
type member struct {
	label   string
	cmd     *exec.Cmd
	stdin   io.WriteCloser
	answers chan string
	one     sync.Mutex // held for a command and its answer
	end     func()     // kills the process and waits for its goroutines
}

var errMember = errors.New("the member failed")

func (w *world) startMember(t testing.TB, label string) *member {
	t.Helper()
	m, err := w.start(label, "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(m.end)
	return m
}

// start starts a member, by default from this binary. The caller must call its end function.
func (w *world) start(label, program string) (*member, error) {
	cmd := exec.Command(cmp.Or(program, os.Args[0]))
	cmd.Env = append(os.Environ(), memberVariable+"="+w.namespace, redisVariable+"="+w.topology.where, sourceVariable+"="+w.source.rdb.Options().Addr)
	cmd.Stderr = os.Stderr
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	stdout, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return nil, err
	}
	m := &member{label: label, cmd: cmd, stdin: stdin, answers: make(chan string)}
	go func() {
		defer close(m.answers)
		for s := bufio.NewScanner(stdout); s.Scan(); {
			if text, ok := strings.CutPrefix(s.Text(), "mark "); ok {
				w.receivedMark(label, text)
			} else {
				m.answers <- s.Text()
			}
		}
	}()
	// The shell kills the member when this process exits and closes the pipe, so a stopped member cannot
	// leak.
	guard := exec.Command("sh", "-c", `read _; kill -9 "$1" 2>/dev/null`, "sh", strconv.Itoa(cmd.Process.Pid))
	_, err = guard.StdinPipe()
	if err == nil {
		err = guard.Start()
	}
	m.end = sync.OnceFunc(func() {
		if guard.Process != nil {
			guard.Process.Kill()
			guard.Wait()
		}
		m.kill()
		for range m.answers {
		}
		cmd.Wait()
	})
	if err != nil {
		m.end()
		return nil, err
	}
	return m, nil
}

func (m *member) kill() { m.cmd.Process.Kill() }

func (m *member) call(format string, args ...any) (string, error) {
	m.one.Lock()
	defer m.one.Unlock()
	if _, err := fmt.Fprintf(m.stdin, format+"\n", args...); err != nil {
		return "", err
	}
	line, ok := <-m.answers
	if value, is := strings.CutPrefix(line, "= "); is && ok {
		return value, nil
	}
	return "", fmt.Errorf("%w: %s", errMember, line)
}

func (m *member) name() string { return m.label }

func (m *member) get(_ context.Context, key string) (string, error) { return m.call("get %s", key) }

// getMany reads the keys sequentially.
func (m *member) getMany(ctx context.Context, keys []string) (map[string]string, error) {
	values := map[string]string{}
	for _, key := range keys {
		v, err := m.get(ctx, key)
		if err != nil {
			return values, err
		}
		values[key] = v
	}
	return values, nil
}

// update commits first, because the callback cannot run in the member's process.
func (m *member) update(ctx context.Context, key string, commit func() (string, int, error)) (version int, err error) {
	_, version, err = commit()
	if err != nil {
		return version, err
	}
	return version, m.invalidate(ctx, key, version)
}

func (m *member) invalidate(_ context.Context, key string, version int) error {
	_, err := m.call("invalidate %s %d", key, version)
	return err
}

func (m *member) invalidateAll(_ context.Context, versions map[string]int) error {
	command := "all"
	for key, version := range versions {
		command += fmt.Sprintf(" %s %d", key, version)
	}
	_, err := m.call("%s", command)
	return err
}

// pause suspends the process until resume is called.
func (m *member) pause() error  { return m.cmd.Process.Signal(syscall.SIGSTOP) }
func (m *member) resume() error { return m.cmd.Process.Signal(syscall.SIGCONT) }
