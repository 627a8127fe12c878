package redistest

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// process is a redis-server child process. Its exit is detected through a pipe that only the child holds
// open, so it needs no goroutine.
type process struct {
	cmd        *exec.Cmd
	alive      *os.File // reads EOF once the child is gone
	guard      *exec.Cmd
	guardInput *os.File // the guard's stdin: held open as long as this test binary lives
}

// startProcess runs bin with its output appended to log.
func startProcess(bin string, args []string, log string) (*process, error) {
	out, err := os.OpenFile(log, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	defer out.Close()
	alive, held, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer held.Close()

	p := &process{cmd: exec.Command(bin, args...), alive: alive}
	p.cmd.Stdout, p.cmd.Stderr = out, out
	p.cmd.ExtraFiles = []*os.File{held}
	if err := p.cmd.Start(); err != nil {
		alive.Close()
		return nil, err
	}
	if err := p.setGuard(filepath.Dir(log)); err != nil {
		p.kill()
		return nil, err
	}
	return p, nil
}

// setGuard starts a shell that kills the server and removes its directory if this process dies from a panic,
// timeout or signal. The shell waits for a pipe to close, in a separate process group so that Ctrl-C does not
// kill it first.
func (p *process) setGuard(dir string) error {
	stdin, guardInput, err := os.Pipe()
	if err != nil {
		return err
	}
	defer stdin.Close()
	guard := exec.Command("sh", "-c", `read _; kill -9 "$1"; rm -rf "$2"`, "sh", strconv.Itoa(p.pid()), dir)
	guard.Stdin = stdin
	guard.SysProcAttr = newProcessGroup()
	if err := guard.Start(); err != nil {
		guardInput.Close()
		return fmt.Errorf("start the guard of redis-server: %w", err)
	}
	p.guard, p.guardInput = guard, guardInput
	return nil
}

func (p *process) pid() int { return p.cmd.Process.Pid }

// exited waits at most d and reports whether the process has ended.
func (p *process) exited(d time.Duration) bool {
	if err := p.alive.SetReadDeadline(time.Now().Add(d)); err != nil {
		return true
	}
	_, err := p.alive.Read(make([]byte, 1))
	return errors.Is(err, io.EOF)
}

// stop terminates the process, even if paused, and kills it after stopLimit.
func (p *process) stop() {
	p.resume()
	p.cmd.Process.Signal(syscall.SIGTERM)
	p.exited(stopLimit)
	p.kill()
}

// kill kills and reaps the process. It stops the guard first, because the PID may be reused after reaping.
func (p *process) kill() {
	if p.guard != nil {
		p.guard.Process.Kill()
		p.guard.Wait()
		p.guardInput.Close()
	}
	p.cmd.Process.Kill()
	p.cmd.Wait()
	p.alive.Close()
}

const install = "install it with `apt-get install redis-server` (Debian, Ubuntu) or `brew install redis` (macOS)"

var versionPattern = regexp.MustCompile(`\bv=(\d+)\.(\d+)`)

// findServer returns the path of REDISTEST_SERVER or redis-server, after checking its version.
func findServer() (string, error) {
	bin, err := os.Getenv("REDISTEST_SERVER"), error(nil)
	if bin == "" {
		bin, err = exec.LookPath("redis-server")
	}
	if err != nil || runtime.GOOS == "windows" {
		return "", fmt.Errorf("%w: %s", ErrNoServer, install)
	}
	out, err := exec.Command(bin, "--version").Output()
	if err != nil {
		return "", fmt.Errorf("%s --version: %w", bin, err)
	}
	version := versionPattern.FindStringSubmatch(string(out))
	if version == nil {
		return "", fmt.Errorf("%s --version says %q: no version in it", bin, strings.TrimSpace(string(out)))
	}
	if major, _ := strconv.Atoi(version[1]); major < 7 {
		return "", fmt.Errorf("%s is version %s.%s, but 7.0 or newer is needed: %s", bin, version[1], version[2], install)
	}
	return bin, nil
}
