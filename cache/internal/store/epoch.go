package store

import (
	"context"
	"strconv"

	"github.com/go-nearside/nearside/internal/transport"
	"github.com/go-nearside/nearside/invalidation"
)

// The modes of lua/epoch.lua.
const (
	EpochRead    = "read"    // returns the epoch, and creates it if there is none
	EpochAll     = "all"     // starts a new epoch
	EpochRestore = "restore" // raises the epoch to the highest one seen, which leaves later entries valid
)

// Begin runs lua/epoch.lua and returns the resulting epoch, or 0 if Redis is too full to store it.
func (r *Tier) Begin(ctx context.Context, do Sender, mode string) (epoch uint64, err error) {
	var m invalidation.Outgoing
	if mode != EpochRead && r.link.Bus != nil {
		m = r.link.Bus.PrepareAll(r.Name)
	}
	command := epochScript.Command(ctx, r.EpochKey, mode, strconv.FormatUint(r.epochs.Seen(), 10), m.Channel, m.Payload)
	sent, err := r.link.send(ctx, do, []*transport.Command{command}, []invalidation.Outgoing{m})
	if err != nil {
		return 0, err
	}
	reply, err := r.link.reply(command, sent, 2)
	if err != nil {
		return 0, err
	}
	epoch = uint64(reply[0].(int64))
	if epoch == 0 {
		r.link.CountError(transport.ScriptError("OOM no room for the epoch"), command.Label())
	}
	return epoch, r.published(reply)
}

// MaxEpoch is the largest number that the scripts hold exactly: a time in the year 2255.
const MaxEpoch = 1 << 53
