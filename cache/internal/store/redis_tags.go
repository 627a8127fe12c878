package store

import (
	"context"
	"encoding/binary"
	"slices"
	"strconv"
	"strings"

	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

// redisTags accesses the sorted set of invalidated tags; see lua/tags.lua.
type redisTags struct {
	redis *Redis
	key   string
	keep  int

	peekResumes servertime.Atomic[servertime.Client] // see Peek
}

func (r *Redis) NewTagSet(key string, keep int) TagSet {
	return &redisTags{redis: r, key: key, keep: keep}
}

// The modes of lua/tags.lua.
const (
	tagsSince      = "read"
	tagsLookup     = "lookup"
	tagsInvalidate = "void"
)

// The members of the set that are not tags.
const (
	floorMember = "floor"
	seenMember  = "seen"
)

// A full set loses 1/trimShare more than its excess, so that most invalidations need not trim it.
const trimShare = 16

// TagsName is the bus name for tag messages. No cache has this name.
const TagsName = "\x00tags"

// TagChanges maps tag hashes to the numbers of their latest invalidations.
type TagChanges struct {
	Number uint64 // the highest
	Floor  uint64 // entries with a lower number are invalid regardless of their tags
	Tags   map[uint64]uint64

	serverTime servertime.Server // of the reply
}

// TagMember returns the set member for a tag's hash.
func TagMember(hash uint64) string { return string(binary.BigEndian.AppendUint64(nil, hash)) }

// TagMembers applies TagMember to each hash.
func TagMembers(hashes []uint64) []string {
	members := make([]string, len(hashes))
	for i, hash := range hashes {
		members[i] = TagMember(hash)
	}
	return members
}

// isTagMember reports whether a member of the set is a tag, and not floorMember or seenMember.
func isTagMember(member string) bool { return len(member) == 8 }

// TagHash is the inverse of TagMember.
func TagHash(member string) uint64 { return binary.BigEndian.Uint64([]byte(member)) }

func (g *redisTags) Invalidate(ctx context.Context, send Sender, seen uint64, members []string) (out TagChanges, err error) {
	var m message
	if g.redis.Bus != nil {
		numbers := strings.Repeat("0", 2*digits) // the script fills them in
		m = g.redis.Bus.Prepare(TagsName, append(slices.Clip(members), numbers)...)
	}
	route := g.redis.route(ctx, &m, g.key)
	args := append([]string{tagsInvalidate, strconv.FormatUint(seen, 10), strconv.Itoa(g.keep), route, m.Payload}, members...)
	command := tagsScript.Command(ctx, g.key, args...)
	sent, err := g.redis.send(ctx, send, []*transport.Command{command}, []message{m})
	if err != nil {
		return out, err
	}
	out, reply, err := g.reply(command, sent)
	if err != nil {
		return out, err
	}
	out.Tags = make(map[uint64]uint64, len(members))
	for _, member := range members {
		out.Tags[TagHash(member)] = out.Number
	}
	return out, g.redis.published(reply)
}

const digits = 16 // of a tag number in a message, and at most of an epoch

// ParseTagChanges decodes a bus message.
func ParseTagChanges(keys []string) (out TagChanges, ok bool) {
	if len(keys) == 0 || len(keys[len(keys)-1]) != 2*digits {
		return out, false
	}
	numbers := keys[len(keys)-1]
	var err, err2 error
	out.Number, err = strconv.ParseUint(numbers[:digits], 10, 64)
	out.Floor, err2 = strconv.ParseUint(numbers[digits:], 10, 64)
	out.Tags = make(map[uint64]uint64, len(keys)-1)
	for _, key := range keys[:len(keys)-1] {
		if len(key) != 8 {
			return out, false
		}
		out.Tags[TagHash(key)] = out.Number
	}
	return out, err == nil && err2 == nil
}

func (g *redisTags) Since(ctx context.Context, from, seen uint64, limit int, along []*transport.Command) (out TagChanges, next uint64, err error) {
	out, n, err := g.read(ctx, along, tagsSince, seen, strconv.FormatUint(from, 10), strconv.Itoa(limit))
	if err != nil || n < limit {
		return out, 0, err
	}
	for _, number := range out.Tags {
		from = max(from, number)
	}
	return out, from, nil
}

func (g *redisTags) Lookup(ctx context.Context, seen uint64, hashes []uint64) (TagChanges, error) {
	out, _, err := g.read(ctx, nil, tagsLookup, seen, TagMembers(hashes)...)
	return out, err
}

// read runs the script in a mode that returns n members with their numbers.
func (g *redisTags) read(ctx context.Context, along []*transport.Command, mode string, seen uint64, args ...string) (out TagChanges, n int, err error) {
	command := tagsScript.Command(ctx, g.key, append([]string{mode, strconv.FormatUint(seen, 10), strconv.Itoa(g.keep)}, args...)...)
	sent := g.redis.Clock.Now()
	if err := g.redis.Read.Do(ctx, append(slices.Clip(along), command)...); err != nil {
		g.redis.CountError(err, command.Label())
		return out, 0, err
	}
	out, reply, err := g.reply(command, sent)
	if err != nil {
		return out, 0, err
	}
	out.Tags = map[uint64]uint64{}
	for pairs := reply[4:]; len(pairs) >= 2; pairs = pairs[2:] {
		n++
		member, _ := pairs[0].(string)
		number, _ := pairs[1].(int64)
		if isTagMember(member) {
			out.Tags[TagHash(member)] = uint64(number)
		}
	}
	return out, n, nil
}

// reply returns the numbers at the start of the script's reply, and the whole reply.
func (g *redisTags) reply(c *transport.Command, sent servertime.Client) (out TagChanges, reply []any, err error) {
	reply, err = g.redis.reply(c, sent, 2)
	if err != nil {
		return out, nil, err
	}
	number := reply[0].(int64)
	if len(reply) < 4 || number <= 0 {
		err = transport.ScriptError("OOM no room for the tags")
		g.redis.CountError(err, c.Label())
		return out, nil, err
	}
	floor, _ := reply[3].(int64)
	return TagChanges{Number: uint64(number), Floor: uint64(floor), serverTime: timeIn(reply)}, reply, nil
}
