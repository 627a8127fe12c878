package redistest_test

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestMain(m *testing.M) { redistest.Run(m) }

// fakeTB records the failures of a test. Only the overridden methods may be called.
type fakeTB struct {
	testing.TB
	failed   bool
	output   bytes.Buffer
	cleanups []func()
}

func (f *fakeTB) Helper()                    {}
func (f *fakeTB) Name() string               { return "Fake" }
func (f *fakeTB) Failed() bool               { return f.failed }
func (f *fakeTB) Cleanup(c func())           { f.cleanups = append(f.cleanups, c) }
func (f *fakeTB) Logf(s string, args ...any) { fmt.Fprintf(&f.output, s+"\n", args...) }
func (f *fakeTB) Fatalf(s string, args ...any) {
	f.failed = true
	f.Logf(s, args...)
	runtime.Goexit()
}

// run runs a test and returns its output.
func (f *fakeTB) run(test func()) string {
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer func() {
			for i := len(f.cleanups) - 1; i >= 0; i-- {
				f.cleanups[i]()
			}
		}()
		test()
	}()
	<-done
	return f.output.String()
}

// child is the environment variable that selects the role of a child process.
const child = "REDISTEST_CHILD"

func runChild(t *testing.T, part string) (output string, err error) {
	t.Helper()
	cmd := exec.Command(os.Args[0], "-test.run=^TestRun_ChildProcess$", "-test.v")
	cmd.Env = append(os.Environ(), child+"="+part)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func TestRun_ChildProcess(t *testing.T) {
	switch os.Getenv(child) {
	case "":
		t.Skip("a helper that other tests run in a child process")
	case "leaks":
		go func() { select {} }()
	case "dies":
		server := redistest.Start(t)
		dir := server.Admin().ConfigGet(t.Context(), "dir").Val()["dir"]
		server.Pause(t)
		fmt.Printf("address=%s dir=%s\n", server.Addr(), dir)
		os.Exit(3) // no Cleanup, no Run
	case "uses":
		redistest.Shared(t).Admin()
	}
}

func TestRun_StopsSharedServer(t *testing.T) {
	redistest.Slow(t)
	if out, err := runChild(t, "uses"); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

func TestRun_FailsOnGoroutineLeak(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	out, err := runChild(t, "leaks")
	if err == nil || !strings.Contains(out, "goroutines left behind") {
		t.Fatalf("the leak passed: %v\n%s", err, out)
	}
}
