package store

import (
	"cmp"
	"context"
	"strconv"

	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/internal/transport"
)

// parseEpoch returns the epoch in the reply to a GET, or 0 if the key holds none. It reports false if Redis failed.
func parseEpoch(text string, err error) (epoch uint64, answered bool) {
	switch transport.Classify(err) {
	case transport.OK:
		if epoch, err := strconv.ParseUint(text, 10, 64); err == nil && epoch <= frame.MaxEpoch {
			return epoch, true
		}
		return 0, true
	case transport.Nil, transport.WrongType:
		return 0, true
	}
	return 0, false
}

// StoredEpochs reads the given epoch keys, and calls got for those that Redis answers, with 0 for a lost epoch.
func (r *Redis) StoredEpochs(ctx context.Context, keys []string, got func(i int, epoch uint64)) {
	_, _ = transport.ReadAll(ctx, r.Read, keys, new(transport.Sizer), func(i int, reply *transport.Read) {
		if epoch, answered := parseEpoch(reply.Value, reply.Err); answered {
			got(i, epoch)
		}
	}, func() {})
}

// appendEpochKeys appends the key of the epoch. The record of a discard precedes it unless that was read in this
// busPeriod, because entries are accepted once the epoch is known.
func (s *redisStore) appendEpochKeys(keys []string, period uint64) []string {
	if !s.Authoritative && s.discardReadIn.Load() != period {
		keys = append(keys, s.DiscardKey())
	}
	return append(keys, s.EpochKey)
}

func (s *redisStore) Epoch(ctx context.Context, tags CatchUp) (epoch uint64, ok bool) {
	seen := s.Epochs.Seen()
	period := s.redis.busPeriod()
	keys := s.appendEpochKeys(nil, period)
	reads := make([]transport.Read, len(keys))
	if tags != nil {
		gets := getCommands(ctx, keys)
		if err := tags(ctx, gets...); err == nil {
			for i, get := range gets {
				reads[i].Value, reads[i].Err = get.Text()
			}
			return s.checkEpochKeys(ctx, reads, seen, period)
		}
	}

	if err := s.redis.Read.GetMany(ctx, keys, 0, reads); err != nil {
		reads = []transport.Read{{Err: err}}
	}
	epoch, ok = s.checkEpochKeys(ctx, reads, seen, period)
	if !ok {
		return epoch, false
	}
	err := tags.run(ctx)
	return epoch, err == nil
}

// checkEpochKeys is checkEpoch for the replies to the keys of appendEpochKeys.
func (s *redisStore) checkEpochKeys(ctx context.Context, reads []transport.Read, seen, period uint64) (epoch uint64, ok bool) {
	if len(reads) > 1 {
		s.learnDiscard(&reads[0], period)
	}
	last := &reads[len(reads)-1]
	return s.checkEpoch(ctx, last.Value, last.Err, seen)
}

// checkEpoch returns the epoch to use after a GET of its key, before which seen was the highest one known.
func (s *redisStore) checkEpoch(ctx context.Context, text string, err error, seen uint64) (epoch uint64, ok bool) {
	epoch, answered := parseEpoch(text, err)
	if answered {
		epoch = s.repairEpoch(ctx, epoch, seen)
	} else {
		s.redis.CountError(err, "get")
		epoch = s.epochFromCopies(ctx)
	}
	if s.Authoritative && epoch != 0 {
		s.storedEpoch.Store(epoch)
	}
	return epoch, epoch != 0
}

// repairEpoch replaces a stored epoch that is missing or has gone back. It returns the one to use, or 0 if that fails.
func (s *redisStore) repairEpoch(ctx context.Context, epoch, seen uint64) uint64 {
	if epoch == 0 {
		epoch = s.recreateEpoch(ctx)
	}

	highest := s.Epochs.Seen()
	switch {
	case epoch == 0:
		return 0
	case highest != 0 && epoch > highest && s.mayReviveEntries(epoch):
		// The epoch was lost, and recreated by a process that was unaware of the old one.
		advanced, err := s.runEpochScript(ctx, s.redis.Read.Do, epochAdvance, s.allMessage(0))
		if !Applied(err) || advanced == 0 {
			return 0
		}
		epoch = advanced
	case epoch < seen:
		// A failover has lost the newest epoch. Processes that never saw it would keep storing entries that this
		// one rejects. A failure is left to the next poll.
		restored, err := s.runEpochScript(ctx, s.redis.Read.Do, epochRestore, s.allMessage(codeNothingRemoved))
		if Applied(err) {
			epoch = max(epoch, restored)
		}
	}
	s.noteEpoch(epoch)
	s.keepEpochCopies(epoch)
	return epoch
}

// recreateEpoch returns 0 if it fails.
func (s *redisStore) recreateEpoch(ctx context.Context) uint64 {
	if s.Authoritative {
		return s.recreateFloor(ctx)
	}
	epoch, _ := s.runEpochScript(ctx, s.redis.Read.Do, epochRead, message{})
	return epoch
}

// allMessage returns the message that invalidates everything, which is empty without a bus. With a detail of 0, the script
// sets the epoch in its place.
func (s *redisStore) allMessage(detail int64) message {
	if s.redis.Bus == nil {
		return message{}
	}
	return withDetail(s.redis.allMessage(s.Name), detail)
}

func (s *redisStore) AdvanceEpoch(ctx context.Context, send Sender, restore bool) (epoch uint64, err error) {
	marked, err := s.mark(ctx, send, []string{s.EpochKey})
	if err != nil {
		return 0, err
	}
	mode, detail := epochAdvance, int64(0)
	if restore {
		mode, detail = epochRestore, codeNothingRemoved
	}
	if s.redis.Topology.Clustered {
		epoch, err = s.advanceWithCopies(ctx, send, mode, detail)
	} else {
		epoch, err = s.runEpochScript(ctx, send, mode, s.allMessage(detail))
	}
	return epoch, cmp.Or(marked[0], err)
}

// The modes of lua/epoch.lua.
const (
	epochRead    = "read"    // returns the epoch, and creates it if there is none
	epochAdvance = "all"     // starts a new epoch
	epochRestore = "restore" // raises the epoch to the highest one seen
)

// runEpochScript returns the resulting epoch, or 0 if Redis is too full to store it. It publishes m unless that is empty.
func (s *redisStore) runEpochScript(ctx context.Context, send Sender, mode string, m message) (epoch uint64, err error) {
	passive := ""
	if s.Authoritative {
		passive = "1"
	}
	kind := kindReplayed
	if mode == epochAdvance {
		send = s.durably(send)
		kind = s.history.deleteKind()
	}
	seen := s.Epochs.Seen()
	route := s.redis.route(ctx, &m, s.EpochKey)
	history := s.history.keyFor(ctx, s.EpochKey)
	command := epochScript.Command(ctx, s.EpochKey, mode, strconv.FormatUint(seen, 10), route, m.Payload, passive, history, string(kind))
	sent, err := s.history.send(ctx, send, []*transport.Command{command}, []message{m})
	if err != nil {
		return 0, err
	}
	reply, err := s.redis.reply(command, sent, 2)
	if err != nil {
		return 0, err
	}

	created := len(reply) > 3 && reply[3] == int64(1)
	if created && seen == 0 { // the cache is new, so no older release uses it
		s.compactInUse.Store(true)
	}
	epoch = uint64(reply[0].(int64))
	if created || mode == epochAdvance { // the script has written it without a TTL
		s.notedEpoch.Store(epoch)
	}
	if epoch == 0 {
		s.redis.CountError(transport.ScriptError("OOM no room for the epoch"), command.Label())
	}
	return epoch, s.confirmed(command, reply)
}
