package transport_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/transport"
)

// trips counts the round trips of f.
func trips(r *transport.Runner, f func()) uint64 {
	before := r.Trips()
	f()
	return r.Trips() - before
}

// TestScript_OnlyUnknownScriptsAreResent checks that a script that the server lacks is resent once with its
// source, at any position in a pipeline, and that no other command is resent.
func TestScript_OnlyUnknownScriptsAreResent(t *testing.T) {
	server := redistest.Shared(t)
	r := newRunner(t, server.Client(t), ample)
	prefix := server.Prefix(t)
	known, missing, other := counter(prefix+"known"), counter(prefix+"missing"), counter(prefix+"other")
	keys := []string{"missing", "plain", "known", "again", "other"}
	for i := range keys {
		keys[i] = prefix + keys[i]
	}
	mixed := func(want string) {
		t.Helper()
		commands := []*transport.Command{
			missing.Command(background, keys[0]),
			transport.NewCommand(background, "incr", keys[1]),
			known.Command(background, keys[2]),
			missing.Command(background, keys[3]),
			transport.NewCommand(background, "get", prefix+"nothing"),
			transport.NewCommand(background, "evalsha", "ffffffffffffffffffffffffffffffffffffffff", 0),
			other.Command(background, keys[4]),
			transport.NewCommand(background, "lpush", keys[2], "x"),
		}
		mustDo(t, r, commands...)
		for _, i := range []int{0, 1, 2, 3, 6} {
			if n, err := commands[i].Int64(); fmt.Sprint(n) != want || err != nil {
				t.Errorf("%v gives %v, %v; want %v", commands[i], n, err, want)
			}
		}
		checkClass(t, commands[4].Err(), transport.Nil)
		checkClass(t, commands[5].Err(), transport.Reply) // not a Script, so its source is unknown
		checkClass(t, commands[7].Err(), transport.WrongType)
		checkValues(t, server, want, keys...)
	}
	counted := func(round string, want map[string]int, wantTrips uint64) {
		t.Helper()
		var n uint64
		got := server.Commands(t, func() { n = trips(r, func() { mixed(round) }) })
		want["lpush"], want["incr"] = 1, 1
		want["get"] = 1 + len(keys) // from checkValues
		if !maps.Equal(got, want) || n != wantTrips {
			t.Errorf("round %s: the server saw %v in %d round trips, want %v in %d", round, got, n, want, wantTrips)
		}
	}
	mustDo(t, r, known.Command(background, prefix+"warm"))
	// Each source is sent once, so the second call of the missing script uses its digest.
	counted("1", map[string]int{"eval": 2, "evalsha": 6}, 2)
	counted("2", map[string]int{"evalsha": 5}, 1)
	admin(t, server, "script", "flush")
	counted("3", map[string]int{"eval": 3, "evalsha": 6}, 2)
}

func TestScript_SingleUnknownScriptIsResent(t *testing.T) {
	server := redistest.Shared(t)
	r := newRunner(t, server.Client(t), ample)
	key := server.Prefix(t) + "k"
	script := counter(key)
	for round, wantTrips := range []uint64{2, 1, 2} {
		if round == 2 {
			admin(t, server, "script", "flush")
		}
		command := script.Command(background, key)
		if n := trips(r, func() { mustDo(t, r, command) }); n != wantTrips {
			t.Errorf("round %d: %d round trips, want %d", round, n, wantTrips)
		}
		if n, err := command.Int64(); n != int64(round+1) || err != nil {
			t.Errorf("round %d gives %v, %v", round, n, err)
		}
	}
	checkValues(t, server, "3", key)
}

// TestScript_IsLoadedOnEveryNode checks that each node receives a script's source, however the calls are
// distributed.
func TestScript_IsLoadedOnEveryNode(t *testing.T) {
	nodes := map[string]*redistest.Server{"a": redistest.Shared(t), "b": redistest.Start(t), "c": redistest.Start(t)}
	addrs := map[string]string{}
	for name, node := range nodes {
		addrs[name] = node.Addr()
	}
	ring := redis.NewRing(&redis.RingOptions{Addrs: addrs, DisableIdentity: true})
	defer ring.Close()
	r := transport.NewRunner(ring, ample)
	defer r.Close(ample)
	prefix := nodes["a"].Prefix(t)
	script := counter(prefix)
	var keys []string
	for i := range 32 {
		keys = append(keys, fmt.Sprint(prefix, i))
	}
	for round := 1; round <= 2; round++ {
		commands := calls(script, keys)
		mustDo(t, r, commands...)
		for _, c := range commands {
			if n, err := c.Int64(); n != int64(round) || err != nil {
				t.Errorf("round %d: %v gives %v, %v", round, c, n, err)
			}
		}
	}
	for name, node := range nodes {
		if n := node.Admin().Exists(background, keys...).Val(); n == 0 || n == int64(len(keys)) {
			t.Errorf("%d of %d keys are on node %s, so the test is ineffective", n, len(keys), name)
		}
	}
}

// The resent script has the same key and arguments, and its reply becomes the command's, even if it is
// an error or nil.
func TestScript_ResendKeepsArgumentsAndReply(t *testing.T) {
	server := redistest.Shared(t)
	r := newRunner(t, server.Client(t), ample)
	key := server.Prefix(t) + "k {1} \r\n\x00\xff"
	args := []string{"", "a b\r\n", "\x00\xff", "4", "5", "6", "7", "8", "9", "10", "11"}
	want := []any{key}
	for _, arg := range args {
		want = append(want, arg)
	}
	echo := transport.NewScript("echo", "return {KEYS[1], unpack(ARGV)}")
	nothing := transport.NewScript("nothing", "return false")
	wrong := transport.NewScript("wrong", "return redis.call('LPUSH', KEYS[1], 'x')")
	admin(t, server, "set", key, "")
	admin(t, server, "script", "flush")
	for _, again := range []bool{true, false} {
		commands := []*transport.Command{
			echo.Command(background, key, args...), nothing.Command(background, key), wrong.Command(background, key),
		}
		if n := trips(r, func() { mustDo(t, r, commands...) }); (n == 2) != again {
			t.Errorf("%d round trips", n)
		}
		if got, err := commands[0].Slice(); !slices.Equal(got, want) || err != nil {
			t.Errorf("sent again %v: got %q, %v; want %q", again, got, err, want)
		}
		checkClass(t, commands[1].Err(), transport.Nil)
		checkClass(t, commands[2].Err(), transport.WrongType)
	}
}

// TestScript_LostResendRunsNothingTwice checks that every outcome is unknown if the second round trip is lost,
// and that no command runs twice.
func TestScript_LostResendRunsNothingTwice(t *testing.T) {
	server := redistest.Shared(t)
	proxy, via := through(t, server)
	r := newRunner(t, server.Client(t, via), ample)
	prefix := server.Prefix(t)
	script := counter(prefix)
	mustDo(t, r, transport.NewCommand(background, "ping"))
	proxy.DropReply(1, "$4\r\neval\r\n", false)
	err := r.Do(background, transport.NewCommand(background, "incr", prefix+"plain"), script.Command(background, prefix+"script"))
	checkClass(t, err, transport.Transport)
	if !transport.Unknown(err) {
		t.Errorf("the outcome of %v is not unknown", err)
	}
	if n := proxy.Stats().Dropped; n != 1 {
		t.Errorf("%d replies were lost, want 1", n)
	}
	checkValues(t, server, "1", prefix+"plain", prefix+"script")
}
