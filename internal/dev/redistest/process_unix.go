//go:build unix

package redistest

import (
	"errors"
	"syscall"
)

func newProcessGroup() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

// pause waits until the process has stopped, because the next command could overtake the signal.
func (p *process) pause() error {
	if err := p.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	for {
		var status syscall.WaitStatus
		_, err := syscall.Wait4(p.pid(), &status, syscall.WUNTRACED, nil)
		switch {
		case errors.Is(err, syscall.EINTR):
			continue
		case err != nil:
			return err
		case !status.Stopped():
			return errors.New("redis-server ended instead of stopping")
		}
		return nil
	}
}

func (p *process) resume() error { return p.cmd.Process.Signal(syscall.SIGCONT) }
