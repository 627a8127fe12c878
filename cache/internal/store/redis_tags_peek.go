package store

import (
	"context"
	"strconv"
	"time"

	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/internal/transport"
)

// peekPause is how long Peek is not tried after Redis has refused it, as a replica or a full server does.
const peekPause = time.Second

func (g *redisTags) Peek(ctx context.Context, synced, seen uint64, limit int) (out TagChanges, settled bool, err error) {
	if g.redis.Clock.Now() < g.peekResumes.Load() {
		return out, false, nil
	}
	// The range includes synced, because a failover may have lost that number.
	newestFirst := transport.NewCommand(ctx, "zrange", g.key, "+inf", synced, "byscore", "rev", "limit", 0, limit, "withscores").Repeatable()
	// This changes nothing. Unlike ZSCORE, it waits while Redis pauses writes, which may be holding back an invalidation.
	floor := transport.NewCommand(ctx, "zadd", g.key, "xx", "incr", 0, floorMember).Repeatable()
	if err := g.redis.Read.Do(ctx, newestFirst, floor); err != nil {
		g.redis.CountError(err, "zrange")
		return out, false, err
	}
	switch err := floor.Err(); transport.Classify(err) {
	case transport.OK, transport.Nil:
	case transport.Timeout: // only the first command was answered
		g.redis.CountError(err, "zadd")
		return out, false, err
	default:
		g.peekResumes.Store(g.redis.Clock.Now().Add(peekPause))
		return out, false, nil
	}

	members := scoredMembers(newestFirst.Val())
	out.Floor = parseScore(floor.Val())
	if len(members) == 0 || out.Floor == 0 {
		return out, false, nil
	}
	out.Number = members[0].score
	complete := len(members) < limit || members[len(members)-1].score == synced
	if !complete || out.Number < max(seen, out.Floor) {
		return out, false, nil
	}

	out.Tags = map[uint64]uint64{}
	for _, m := range members {
		if m.score > synced && isTagMember(m.name) {
			out.Tags[TagHash(m.name)] = m.score
		}
	}
	return out, true, nil
}

type scoredMember struct {
	name  string
	score uint64
}

// scoredMembers parses the reply to ZRANGE with scores, which is a list of pairs in RESP3 and a flat list in RESP2. It
// returns nil for any other reply.
func scoredMembers(reply any) (members []scoredMember) {
	for rest, _ := reply.([]any); len(rest) > 0; {
		pair, nested := rest[0].([]any)
		used := 1
		if !nested {
			used = min(2, len(rest))
			pair = rest[:used]
		}
		rest = rest[used:]
		if len(pair) != 2 {
			return nil
		}
		name, _ := pair[0].(string)
		members = append(members, scoredMember{name, parseScore(pair[1])})
	}
	return members
}

// parseScore returns a score, which is a double in RESP3 and a string in RESP2, or 0 if it is not a number of the tag set.
func parseScore(reply any) uint64 {
	score, _ := reply.(float64)
	if text, ok := reply.(string); ok {
		score, _ = strconv.ParseFloat(text, 64)
	}
	if inRange := 0 < score && score <= frame.MaxEpoch; !inRange {
		return 0
	}
	return uint64(score)
}
