package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/ratelimit"
)

// runIn runs a command in a directory.
func runIn(t *testing.T, dir, name string, args ...string) {
	t.Helper()
	cmd := exec.Command(name, args...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s %v: %v\n%s", name, args, err, out)
	}
}

// extract writes the files of a released commit to dir, with the current dependencies.
func extract(t *testing.T, release, dir string) {
	t.Helper()
	root, err := exec.Command("git", "rev-parse", "--show-toplevel").Output()
	top := strings.TrimSpace(string(root))
	if err == nil {
		err = exec.Command("git", "-C", top, "cat-file", "-e", release+"^{commit}").Run()
	}
	if err != nil {
		if os.Getenv("CI") == "true" {
			t.Fatalf("commit %s is missing: git fetch --unshallow", release)
		}
		t.Skipf("commit %s is missing: git fetch --unshallow", release)
	}
	runIn(t, top, filepath.Join(".ci", "extract"), release, dir)
}

// withoutInlining halves the build time.
const withoutInlining = "-gcflags=github.com/go-nearside/nearside/...=-l"

// build compiles this program against a released commit.
func build(t *testing.T, release string) string {
	t.Helper()
	dir := t.TempDir()
	extract(t, release, dir)
	at := filepath.Join(dir, "internal", "dev", "releases")
	if err := errors.Join(os.RemoveAll(at), os.MkdirAll(at, 0o755)); err != nil {
		t.Fatal(err)
	}
	for _, file := range []string{"main.go", "write.go", "member.go", "coordinate.go", "calendar.go", "tokens.go", "sessions.go"} {
		text, err := os.ReadFile(file)
		if err == nil {
			err = os.WriteFile(filepath.Join(at, file), text, 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	bin := filepath.Join(dir, "program")
	runIn(t, dir, "go", "build", withoutInlining, "-o", bin, "./internal/dev/releases")
	return bin
}

// process is a member of a fleet.
type process struct {
	release string
	cmd     *exec.Cmd
	in      io.WriteCloser
	out     *bufio.Scanner
	log     *bytes.Buffer
}

// fleet is a set of processes with their Redis and database.
type fleet struct {
	t             *testing.T
	redis, source *redistest.Server
	processes     []*process
	program       func(release string) *exec.Cmd
	written       int
	slowest       time.Duration // the longest time for a new value to reach all processes
	reads         float64       // by the processes that have stopped
}

func (f *fleet) start(release string) *process {
	f.t.Helper()
	return f.run(release, "member")
}

// run starts a command that reads further ones from its input.
func (f *fleet) run(release, command string) *process {
	f.t.Helper()
	cmd := f.program(release)
	cmd.Args = append(cmd.Args, command, "-redis", f.redis.Addr(), "-source", f.source.Addr())
	return startProcess(f.t, release, cmd)
}

func startProcess(t *testing.T, release string, cmd *exec.Cmd) *process {
	t.Helper()
	p := &process{release: release, cmd: cmd, log: new(bytes.Buffer)}
	p.cmd.Stderr = p.log
	in, err := p.cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := p.cmd.StdoutPipe()
	if err == nil {
		err = p.cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	p.in, p.out = in, bufio.NewScanner(out)
	return p
}

// call sends a command and returns its reply.
func (p *process) call(format string, args ...any) (string, error) {
	if _, err := fmt.Fprintf(p.in, format+"\n", args...); err != nil {
		return "", err
	}
	p.out.Scan()
	value, ok := strings.CutPrefix(p.out.Text(), "= ")
	if !ok {
		return "", fmt.Errorf("%s answered %q", p.release, p.out.Text())
	}
	return value, nil
}

// stop ends a process and checks its report.
func (f *fleet) stop(p *process) {
	f.t.Helper()
	text, err := p.call("report")
	var r report
	if err == nil {
		err = json.Unmarshal([]byte(text), &r)
	}
	if err != nil || r.Reads == 0 || r.Failed > 0 || !r.Live {
		f.t.Errorf("%s: %+v, %v", p.release, r, err)
	}
	f.reads += float64(r.Reads)
	p.in.Close()
	if err := p.cmd.Wait(); err != nil || p.log.Len() > 0 {
		f.t.Errorf("%s: %v, and it logged %s", p.release, err, p.log)
	}
}

// use repeatedly checks that every process sees a write, and that a slow load runs once for all of them.
func (f *fleet) use(end time.Time) {
	f.t.Helper()
	for ; time.Now().Before(end); f.written++ {
		f.write()
		f.loadTogether()
	}
}

func (f *fleet) write() {
	f.t.Helper()
	value := fmt.Sprint("v", f.written)
	if _, err := f.processes[f.written%len(f.processes)].call("write 1 %s", value); err != nil {
		f.t.Error(err)
	}
	begin := time.Now()
	for _, p := range f.processes {
		for got := ""; got != value; {
			var err error
			if got, err = p.call("get 1"); err != nil || time.Since(begin) > 5*time.Second {
				f.t.Fatalf("%s: %q, %v; want %s", p.release, got, err, value)
			}
		}
	}
	f.slowest = max(f.slowest, time.Since(begin))
}

func (f *fleet) loadTogether() {
	f.t.Helper()
	key, admin := fmt.Sprint("k", f.written), f.source.Admin()
	admin.Set(f.t.Context(), "row:"+key, "slow", 0)
	before, _ := admin.Get(f.t.Context(), "slow").Int()
	var all sync.WaitGroup
	for _, p := range f.processes {
		all.Go(func() {
			if got, err := p.call("slow %s", key); got != "slow" || err != nil {
				f.t.Errorf("%s: %q, %v", p.release, got, err)
			}
		})
	}
	all.Wait()
	if after, _ := admin.Get(f.t.Context(), "slow").Int(); after != before+1 {
		f.t.Errorf("%s: %d loads of one key", f.releases(), after-before)
	}
}

func (f *fleet) releases() string {
	var names []string
	for _, p := range f.processes {
		names = append(names, p.release)
	}
	return strings.Join(names, " ")
}

// deploy replaces four processes of one release with another, one by one, and back again. It returns the
// ratio of actual to necessary loads, where a load is necessary at a key's first read after its TTL. The
// ratio does not depend on the machine's speed.
func (f *fleet) deploy(from, to string) (loads float64) {
	f.t.Helper()
	started := time.Now()
	for key := range memberKeys {
		f.source.Admin().Set(f.t.Context(), fmt.Sprint("row:", key), "v", 0)
	}
	for range 4 {
		f.processes = append(f.processes, f.start(from))
	}
	f.use(time.Now().Add(memberTTL))
	begin := time.Now()
	f.source.Admin().Del(f.t.Context(), "loads")
	for _, release := range []string{to, from} {
		for i, old := range slices.Clone(f.processes) {
			f.processes[i] = f.start(release)
			f.stop(old)
			f.use(time.Now().Add(memberTTL))
		}
	}
	loads, err := f.source.Admin().Get(f.t.Context(), "loads").Float64()
	if err != nil {
		f.t.Error(err)
	}
	loads /= time.Since(begin).Seconds()
	for _, p := range f.processes {
		f.stop(p)
	}
	untilRead := memberKeys / (f.reads / time.Since(started).Seconds())
	return loads * (memberTTL.Seconds() + untilRead) / memberKeys
}

// lastRelease returns the commit or tag of the last release.
func lastRelease(t *testing.T) string {
	t.Helper()
	list, err := os.ReadFile("../../../.ci/releases")
	if err != nil {
		t.Fatal(err)
	}
	releases := strings.Fields(string(list))
	return releases[len(releases)-1]
}

func TestRollingDeploy_FromLastRelease_Long(t *testing.T) {
	redistest.Slow(t)
	release := lastRelease(t)
	bin := build(t, release)

	t.Run("loads", func(t *testing.T) { compareLoads(t, release, bin) })
	t.Run("dependencies", func(t *testing.T) { newFleet(t, bin).followWriter(release) })
	t.Run("authoritative values", func(t *testing.T) {
		newFleet(t, bin).shareTokens(release, "today")
		newFleet(t, bin).shareTokens("today", release)
	})
	t.Run("sessions after a loss", func(t *testing.T) { repairTogether(t, release, bin) })
	t.Run("entries with lookups", func(t *testing.T) { newFleet(t, bin).shareLookups(release) })
	t.Run("structures and placeholders", func(t *testing.T) { newFleet(t, bin).shareStructures(release) })
	t.Run("jobs and limits", func(t *testing.T) { shareJobsAndLimits(t, bin) })
	t.Run("conditional writes and live objects", func(t *testing.T) { newFleet(t, bin).shareOtherKindsOfData(release) })
	t.Run("periods and calendar quotas", func(t *testing.T) {
		takeTurns(t, bin, "schedule", func(turn int) string { return fmt.Sprint(turn == 0, 9-turn) })
		keepBillingQuota(t, bin)
	})
}

// newFleet returns an empty fleet, in which any release other than "today" runs the program bin.
func newFleet(t *testing.T, bin string) *fleet {
	program := func(release string) *exec.Cmd {
		if release == "today" {
			return today()
		}
		return exec.Command(bin)
	}
	return &fleet{t: t, redis: redistest.Start(t), source: redistest.Start(t), program: program}
}

// compareLoads checks that a service that moves from a release to the current code and back loads hardly more than a
// service that runs only the current code. Both run at the same time, so that a busy machine affects them alike.
func compareLoads(t *testing.T, release, bin string) {
	var mixed, alone float64
	t.Run("from", func(t *testing.T) {
		for from, loads := range map[string]*float64{release: &mixed, "today": &alone} {
			t.Run(from, func(t *testing.T) {
				t.Parallel()
				f := newFleet(t, bin)
				*loads = f.deploy(from, "today")
				t.Logf("%.2f loads per necessary load; a new value reached all processes within %v", *loads, f.slowest)
			})
		}
	})
	if most := alone * 1.2; mixed > most || mixed == 0 {
		t.Errorf("%.2f loads per necessary load, want at most %.2f", mixed, most)
	}
}

// keepBillingQuota checks that a release and a quota with a billing day leave each other's usage of one identity alone.
func keepBillingQuota(t *testing.T, released string) {
	server := redistest.Start(t)
	limiter, err := ratelimit.New(server.Client(t), "quotas", ratelimit.Options{Budget: 5 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	defer limiter.Close()
	for turn := range int64(3) {
		if r, err := limiter.Allow(t.Context(), "id", ratelimit.PerCalendarMonth(10, time.UTC).RenewsOn(15)); r.Remaining != 9-turn || err != nil {
			t.Errorf("turn %d: %+v, %v", turn, r, err)
		}
		if out, err := exec.Command(released, "schedule", "-redis", server.Addr()).CombinedOutput(); string(out) != fmt.Sprint(turn == 0, 9-turn) || err != nil {
			t.Errorf("turn %d of the release: %q, %v", turn, out, err)
		}
	}
}

// takeTurns runs a command alternately with today's code and a release, in both orders.
func takeTurns(t *testing.T, released, command string, want func(turn int) string) {
	t.Helper()
	for first := range 2 {
		server := redistest.Start(t)
		for turn := range 4 {
			cmd := []*exec.Cmd{today(), exec.Command(released)}[(first+turn)%2]
			cmd.Args = append(cmd.Args, command, "-redis", server.Addr())
			if out, err := cmd.CombinedOutput(); string(out) != want(turn) || err != nil {
				t.Errorf("%s, order %d, turn %d: %q, %v; want %q", command, first, turn, out, err, want(turn))
			}
		}
	}
}

func shareJobsAndLimits(t *testing.T, released string) {
	takeTurns(t, released, "coordinate", func(turn int) string { return fmt.Sprint(turn == 0, 9-turn, 9-turn, 9-turn, 9-turn) })
	t.Run("merged and single decisions share limits", func(t *testing.T) {
		server := redistest.Start(t)
		var allowed [2]int
		var both sync.WaitGroup
		for i, cmd := range []*exec.Cmd{today(), exec.Command(released)} {
			cmd.Args = append(cmd.Args, "exhaust", "-redis", server.Addr())
			both.Go(func() {
				out, err := cmd.CombinedOutput()
				if _, scan := fmt.Sscan(string(out), &allowed[i]); err != nil || scan != nil {
					t.Errorf("process %d: %q, %v", i, out, err)
				}
			})
		}
		both.Wait()
		t.Logf("allowed by each process: %v", allowed)
		if got, want := allowed[0]+allowed[1], sharedIdentities*sharedCapacity; got != want {
			t.Errorf("%d requests were allowed, want %d", got, want)
		}
	})
}
