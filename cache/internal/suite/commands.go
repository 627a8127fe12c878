package suite

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// LoadFillScripts loads both fill scripts, since the choice depends on the age of the clock estimate.
func LoadFillScripts(t testing.TB, server *redistest.Server) {
	t.Helper()
	for _, source := range FillScripts {
		MustDo(t, server.Admin().ScriptLoad(t.Context(), source).Err())
	}
}

// LossyConn discards the reads for which drop returns true.
type LossyConn struct {
	net.Conn
	Drop func(data []byte) bool
}

func (c LossyConn) Read(p []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(p); err != nil || !c.Drop(p[:n]) {
			return n, err
		}
	}
}

// Calls returns how often a server has run a command, including from scripts.
func Calls(t testing.TB, server *redistest.Server, command string) (n int) {
	t.Helper()
	info, err := server.Admin().Info(t.Context(), "commandstats").Result()
	MustDo(t, err)
	if _, rest, ok := strings.Cut(info, "cmdstat_"+command+":calls="); ok {
		_, err = fmt.Sscanf(rest, "%d", &n)
		MustDo(t, err)
	}
	return n
}

// CountedClient makes command counts exact on a busy machine. A lone read is normally sent again if its
// first attempt exceeds a 10 ms socket deadline, so these connections extend their deadlines.
func CountedClient(o *redis.Options) {
	o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return lenientConn{conn.(*net.TCPConn)}, nil
	}
}

type lenientConn struct{ *net.TCPConn }

func (c lenientConn) SetReadDeadline(t time.Time) error {
	return c.TCPConn.SetReadDeadline(extended(t))
}

func (c lenientConn) SetWriteDeadline(t time.Time) error {
	return c.TCPConn.SetWriteDeadline(extended(t))
}

func extended(deadline time.Time) time.Time {
	if deadline.IsZero() {
		return deadline
	}
	return deadline.Add(time.Second)
}

// Interceptor is a go-redis hook that sees each command before it is sent. An error fails the command's round trip.
type Interceptor func(redis.Cmder) error

func (Interceptor) DialHook(next redis.DialHook) redis.DialHook { return next }

func (see Interceptor) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if err := see(cmd); err != nil {
			return err
		}
		return next(ctx, cmd)
	}
}

func (see Interceptor) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		for _, cmd := range cmds {
			if err := see(cmd); err != nil {
				for _, cmd := range cmds {
					cmd.SetErr(err)
				}
				return err
			}
		}
		return next(ctx, cmds)
	}
}
