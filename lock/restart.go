package lock

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/internal/transport"
)

// A server that restarts without its locks would grant them again while their holders are still working. It therefore grants none
// until those must have noticed; see lua/acquire.lua. A server that was running when the locker was created is exempt, because
// that may be its first start. Redlock has a rule of its own.

// restartDelay returns the time after which the holder of a lost lock has stopped: its lease has expired, or it has had as long as
// the default TTL to complete a renewal.
func (o *Options) restartDelay() time.Duration {
	return min(o.TTL, min(max(0, o.RenewEvery), maxRenewEvery)+defaultTTL)
}

var errRestarted = fmt.Errorf("%w: it has just started, and grants no lock until the holders of any that it has lost must have noticed, "+
	"which takes about ten seconds; retry then; a server that loads an append-only file does not wait", ErrUnavailable)

// firstServers describes the servers that were running when a locker was created.
type firstServers struct {
	at  time.Time
	ids atomic.Pointer[string] // their run IDs; nil until list has returned
}

// list asks the servers for their run IDs. Without them, their uptime has to do, which has only whole seconds.
func (f *firstServers) list(ctx context.Context, calls transport.Calls, prefix string) {
	var ids []string
	if calls.Clustered() {
		infos, _ := calls.Info(ctx, "server")
		for _, info := range infos {
			ids = append(ids, transport.InfoField(info, "run_id"))
		}
	} else { // the address may lead to several shards
		report, _ := transport.Survey(ctx, calls.Do, prefix, "")
		ids = report.RunIDs
	}
	f.ids.Store(new(strings.Join(ids, " ")))
}

// text returns the IDs that are known so far.
func (f *firstServers) text() string {
	if ids := f.ids.Load(); ids != nil {
		return *ids
	}
	return ""
}

// age returns the milliseconds since the locker was created.
func (f *firstServers) age() string { return transport.Millis(time.Since(f.at)) }
