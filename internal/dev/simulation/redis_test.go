package simulation

import (
	"bufio"
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/alicebob/miniredis/v2/server"
)

// redisServer is one Redis process. miniredis implements the data commands, and is called synchronously so that
// it adds no goroutines. Scripts, pub/sub and INFO are implemented here. All methods require world.mu.
type redisServer struct {
	w        *world
	id       int
	skew     time.Duration // of its clock, from that of the first server
	data     *miniredis.Miniredis
	promoted bool            // it has been a replica
	scripts  map[string]bool // the digests that this server knows
	conns    []*conn         // in order of arrival

	script       *server.Peer // the connection of running scripts
	scriptOutput bytes.Buffer
	scriptReader *bufio.Reader
}

// clockOffset separates the server's clock from that of the processes, which must never compare the two.
const clockOffset = 27*365*24*time.Hour + 3*time.Hour

// snapshot is the data of a server at one time.
type snapshot []storedKey

type storedKey struct {
	name, text string
	members    map[string]float64 // of a sorted set
	expires    time.Time          // on the server's clock; zero for never
}

func newRedisServer(w *world, id int, skew time.Duration, data snapshot) *redisServer {
	s := &redisServer{w: w, id: id, skew: skew, data: miniredis.NewMiniRedis(), scripts: map[string]bool{}}
	s.script, s.scriptReader = server.NewPeer(bufio.NewWriter(&s.scriptOutput)), bufio.NewReader(&s.scriptOutput)
	must(must1(s.data.Dial()).Close()) // registers the commands without listening on a port
	s.setClock()
	s.data.ClockTTL(true)
	for _, key := range data {
		if !key.expires.IsZero() && !key.expires.After(s.now()) {
			continue
		}
		if key.members == nil {
			must(s.data.Set(key.name, key.text))
		}
		for member, score := range key.members {
			must1(s.data.ZAdd(key.name, score, member))
		}
		if !key.expires.IsZero() {
			s.data.SetTTL(key.name, key.expires.Sub(s.now()))
		}
	}
	return s
}

func (s *redisServer) now() time.Time { return time.Now().Add(clockOffset + s.skew) }
func (s *redisServer) setClock()      { s.data.SetTime(s.now()) }

func (s *redisServer) snapshot() (data snapshot) {
	s.setClock()
	for _, name := range s.data.Keys() {
		key := storedKey{name: name}
		if s.data.Type(name) == "zset" {
			key.members = must1(s.data.SortedSet(name))
		} else {
			key.text = must1(s.data.Get(name))
		}
		if ttl := s.data.TTL(name); ttl > 0 {
			key.expires = s.now().Add(ttl)
		}
		data = append(data, key)
	}
	return data
}

// evict removes the nth key, not counting those with random names.
func (s *redisServer) evict(n int) (name string) {
	s.setClock()
	names := slices.DeleteFunc(s.data.Keys(), func(name string) bool { return strings.Contains(name, ":hedge:") })
	if len(names) > 0 {
		name = names[n%len(names)]
		s.data.Del(name)
	}
	return name
}

// serve executes the complete commands that have arrived on a connection, and returns their replies.
func (s *redisServer) serve(c *conn) []byte {
	s.setClock()
	for {
		args, rest, ok := cutCommand(c.unparsed)
		if !ok {
			break
		}
		c.unparsed = rest
		s.execute(c, c.peer, args)
		s.w.observeCommand(c, args)
	}
	c.peer.Flush()
	defer c.replies.Reset()
	return bytes.Clone(c.replies.Bytes())
}

func (s *redisServer) execute(c *conn, reply *server.Peer, args []string) {
	switch name := strings.ToLower(args[0]); {
	case name == "eval", name == "evalsha":
		s.runScript(c, reply, name == "eval", args[1], args[2:])
	case name == "subscribe":
		for _, channel := range args[1:] {
			c.channels = append(c.channels, channel)
			reply.WritePushLen(3)
			reply.WriteBulk("subscribe")
			reply.WriteBulk(channel)
			reply.WriteInt(len(c.channels))
		}
	case name == "publish":
		reply.WriteInt(s.publish(args[1], args[2]) + s.involveCrowd(args[1]))
	case name == "wait": // a replica confirms at once, although a failover may promote another
		reply.WriteInt(1)
	case name == "info" && reply == s.script && s.w.config.Anonymous:
		reply.WriteError("ERR This Redis command is not allowed from script")
	case name == "info":
		reply.WriteBulk(s.info())
	case slices.Contains(writeCommands, name) && s.w.active(c.process, s.w.now(), refuse) != nil:
		reply.WriteError(refusal)
	default:
		s.data.Server().Dispatch(reply, args)
	}
}

const refusal = "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk"

var writeCommands = []string{"set", "setrange", "unlink", "del", "pexpire", "zadd", "zremrangebyrank", "zremrangebyscore"}

func (s *redisServer) info() string {
	replicated := 0
	if s.promoted {
		replicated = 1
	}
	return fmt.Sprintf("redis_version:7.4.0\r\nrun_id:%040d\r\nrole:master\r\ncluster_enabled:0\r\n"+
		"aof_enabled:0\r\nrdb_last_load_keys_loaded:1\r\ntotal_net_repl_input_bytes:%d\r\n", s.id, replicated)
}

func (s *redisServer) runScript(c *conn, reply *server.Peer, isSource bool, script string, args []string) {
	if isSource {
		script = must1(scripts.load(script))
		s.scripts[script] = true
	}
	if !s.scripts[script] {
		reply.WriteError("NOSCRIPT No matching script. Please use EVAL.")
		return
	}
	keys := 1 + must1(strconv.Atoi(args[0]))
	err := scripts.run(reply, script, args[1:keys], args[keys:], func(args []string) (any, error) {
		s.execute(c, s.script, args)
		s.script.Flush()
		return server.ParseReply(s.scriptReader)
	})
	switch {
	case err == nil:
	case strings.Contains(err.Error(), refusal):
		reply.WriteError(refusal)
	default:
		reply.WriteError("ERR " + err.Error())
		s.w.unclean("a script failed: %v", err)
	}
}

func (s *redisServer) publish(channel, payload string) (receivers int) {
	message := fmt.Appendf(nil, ">3\r\n$7\r\nmessage\r\n$%d\r\n%s\r\n$%d\r\n%s\r\n", len(channel), channel, len(payload), payload)
	for _, c := range s.conns {
		if slices.Contains(c.channels, channel) {
			c.down.send(segment{data: message})
			receivers++
		}
	}
	return receivers
}

// holdsLease reports whether a key is an entry with a lease. It is the simulation's only knowledge of the entry
// format; see docs/reference.md.
func (s *redisServer) holdsLease(key string) bool {
	const compactMarker, from, to = "\x9fNS3", 72, 88
	text, err := s.data.Get(key)
	return err == nil && len(text) >= to && !strings.HasPrefix(text, compactMarker) && strings.Trim(text[from:to], "\x00") != ""
}

// cutCommand parses one RESP array of bulk strings. It reports false if the input is incomplete.
func cutCommand(input []byte) (args []string, rest []byte, ok bool) {
	n, rest, ok := cutLength(input)
	for ; ok && n > 0; n-- {
		var size int
		if size, rest, ok = cutLength(rest); !ok || len(rest) < size+2 {
			return nil, nil, false
		}
		args, rest = append(args, string(rest[:size])), rest[size+2:]
	}
	return args, rest, ok
}

func cutLength(input []byte) (n int, rest []byte, ok bool) {
	line, rest, ok := bytes.Cut(input, []byte("\r\n"))
	if ok {
		n = must1(strconv.Atoi(string(line[1:])))
	}
	return n, rest, ok
}

// must and must1 handle errors that only a bug in the simulation can cause.
func must(err error) {
	if err != nil {
		panic(err)
	}
}

func must1[T any](result T, err error) T {
	must(err)
	return result
}
