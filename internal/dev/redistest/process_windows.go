package redistest

import (
	"errors"
	"syscall"
)

// Servers cannot be started on Windows. These stubs let examples compile there and fall back to an
// in-memory Redis.

func newProcessGroup() *syscall.SysProcAttr { return nil }

func (p *process) pause() error { return errors.ErrUnsupported }

func (p *process) resume() error { return errors.ErrUnsupported }
