package main

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/lock"
	"github.com/go-nearside/nearside/ratelimit"
)

// asProgram is the environment variable that makes a copy of the test binary run main.
const asProgram = "NEARSIDE_RELEASES_PROGRAM"

func TestMain(m *testing.M) {
	if os.Getenv(asProgram) != "" {
		main()
		return
	}
	redistest.Run(m)
}

// today returns a command that runs the program built from the current code.
func today(args ...string) *exec.Cmd {
	cmd := exec.Command(os.Args[0], args...)
	cmd.Env = append(os.Environ(), asProgram+"=1", "GORACE=atexit_sleep_ms=0")
	return cmd
}

// golden returns the data that each release stored, by commit.
func golden(t *testing.T) map[string]map[string][]byte {
	t.Helper()
	files, err := filepath.Glob("testdata/*.json")
	if err != nil || len(files) < 2 {
		t.Fatal(files, err)
	}
	sets := map[string]map[string][]byte{}
	for _, file := range files {
		text, err := os.ReadFile(file)
		var set map[string][]byte
		if err := errors.Join(err, json.Unmarshal(text, &set)); err != nil || len(set) == 0 {
			t.Fatal(file, len(set), err)
		}
		sets[strings.TrimSuffix(filepath.Base(file), ".json")] = set
	}
	return sets
}

// restore puts a set into an empty Redis.
func restore(t *testing.T, set map[string][]byte) *redis.Client {
	t.Helper()
	server := redistest.Shared(t)
	admin := server.Admin()
	for _, key := range admin.Keys(t.Context(), namespace+":*").Val() {
		admin.Del(t.Context(), key)
	}
	for key, raw := range set {
		if lines, ok := strings.CutPrefix(string(raw), sortedSetMark); ok {
			for line := range strings.Lines(lines) {
				var m redis.Z
				var member []byte
				if _, err := fmt.Sscanf(line, "%f %x", &m.Score, &member); err != nil {
					t.Fatal(err)
				}
				m.Member = member
				admin.ZAdd(t.Context(), key, m)
			}
			continue
		}
		if err := admin.Set(t.Context(), key, raw, time.Minute).Err(); err != nil {
			t.Fatal(err)
		}
	}
	return server.Client(t)
}

var errLoaded = errors.New("it was loaded")

// reader opens a cache whose loader fails.
func reader[V any](t *testing.T, client *cache.Client, name string, policy cache.Policy, hooks ...cache.Hooks[string, V]) *cache.Cache[string, V] {
	t.Helper()
	c, err := cache.New(client, name, cache.Single(func(context.Context, string) (v V, err error) { return v, errLoaded }), policy, hooks...)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// expect checks the values and the negative entry "missing", without a load.
func expect[V any](t *testing.T, c *cache.Cache[string, V], values map[string]V) {
	t.Helper()
	for key, want := range values {
		if got, err := c.Get(t.Context(), key); fmt.Sprintf("%#v", got) != fmt.Sprintf("%#v", want) || err != nil {
			t.Errorf("%s %s: %#v, %v; want %#v", c.Name(), key, got, err, want)
		}
	}
	if _, err := c.Get(t.Context(), "missing"); !errors.Is(err, cache.ErrNotFound) {
		t.Errorf("%s: a missing row gave %v", c.Name(), err)
	}
}

// TestGolden_ReleasedEntriesAreReadable checks that entries stored by each release are read correctly and
// without a load.
func TestGolden_ReleasedEntriesAreReadable(t *testing.T) {
	for release, set := range golden(t) {
		t.Run(release, func(t *testing.T) {
			rdb := restore(t, set)
			client, err := open(rdb)
			if err != nil {
				t.Fatal(err)
			}
			defer client.Close()
			expect(t, reader[string](t, client, "text", lasting), map[string]string{"k": "blue", "empty": ""})
			expect(t, reader[[]byte](t, client, "bytes", lasting), map[string][]byte{"some": {0, 1, 0xff}, "empty": {}, "nil": nil})
			expect(t, reader[row](t, client, "row", lasting), map[string]row{"42": {42, "Ada"}})
			expect(t, reader[row](t, client, "schema", schema3), map[string]row{"42": {42, "Ada"}})
			expect(t, reader(t, client, "codec", lasting, cache.Hooks[string, string]{Codec: upper{}}), map[string]string{"k": "blue"})

			stale := reader[string](t, client, "stale", expired)
			for _, key := range []string{"k", "reloaded"} {
				if r, err := stale.GetResult(t.Context(), key); r.Value != "blue" || !r.Stale || err != nil {
					t.Errorf("stale %s: %+v, %v", key, r, err)
				}
			}
			if release != "778e61a" { // no script reads format 1, so its lease is replaced
				readLeased(t, client, rdb)
			}
			if _, ok := set["golden:c:packed:k"]; ok {
				readNewer(t, client, rdb)
			}
			if _, ok := set["golden:c:tagged:k"]; ok {
				c := reader(t, client, "tagged", lasting, tagged)
				expect(t, c, map[string]string{"k": "blue"})
				if _, err := c.Get(t.Context(), "void"); !errors.Is(err, errLoaded) {
					t.Errorf("an entry with an invalidated tag gave %v", err)
				}
			}
		})
	}
}

// readLeased checks that a key is not loaded while another process holds its lease.
func readLeased(t *testing.T, client *cache.Client, rdb *redis.Client) {
	t.Helper()
	leased := reader[string](t, client, "leased", lasting)
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if _, err := leased.Get(ctx, "k"); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a key that another process is loading gave %v", err)
	}
	rdb.Del(t.Context(), "golden:c:leased:k")
	if _, err := leased.Get(t.Context(), "k"); !errors.Is(err, errLoaded) {
		t.Errorf("a key without a lease gave %v", err)
	}
}

// readNewer reads the formats added after v0.1.0.
func readNewer(t *testing.T, client *cache.Client, rdb *redis.Client) {
	t.Helper()
	packed := lasting
	packed.CompressAbove = 1000
	expect(t, reader[string](t, client, "packed", packed), map[string]string{"k": prose})

	versions := reader(t, client, "version", lasting, cache.Hooks[string, string]{Version: func(v string) uint64 { return uint64(len(v)) }})
	expect(t, versions, map[string]string{"k": "blue"})
	if err := versions.Set(t.Context(), "k", "older"); err == nil { // 5, and 7 is stored
		t.Error("an older version replaced a newer one")
	}

	renewed := reader[string](t, client, "renewed", lasting)
	if got, err := renewed.Get(t.Context(), "k"); got != "blue" || err != nil {
		t.Errorf("an entry from after an InvalidateAll: %q, %v", got, err)
	}
	if _, err := renewed.Get(t.Context(), "void"); !errors.Is(err, errLoaded) {
		t.Errorf("an entry from before an InvalidateAll gave %v", err)
	}

	locker, err := lock.New(rdb, lock.Options{Namespace: namespace})
	if err != nil {
		t.Fatal(err)
	}
	defer locker.Close()
	if _, err := locker.TryAcquire(t.Context(), "held"); !errors.Is(err, lock.ErrBusy) {
		t.Errorf("a lock that is held gave %v", err)
	}
	var last uint64
	_, _ = fmt.Sscan(rdb.Get(t.Context(), "golden:l:{free}:fence").Val(), &last)
	if lease, err := locker.TryAcquire(t.Context(), "free"); err != nil || last == 0 || lease.Fence() <= last {
		t.Errorf("a released lock: %v, fence after %d", err, last)
	}

	limiter, err := ratelimit.New(rdb, "limits", ratelimit.Options{Namespace: namespace, OnFailure: ratelimit.FailClosed, Budget: 5 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	defer limiter.Close()
	for name, limits := range allLimits {
		for _, ask := range []struct {
			n       int64
			allowed bool
		}{{2, false}, {1, true}} { // 2 of 3 are used
			if r, err := limiter.AllowN(t.Context(), name, ask.n, limits...); r.Allowed != ask.allowed || errors.Join(r.Err, err) != nil {
				t.Errorf("%s: %d more: %+v, %v", name, ask.n, r, err)
			}
		}
	}
}

// TestGolden_FirstReleaseEntriesObeyInvalidateAll checks that InvalidateAll invalidates the entries of v0.1.0
// although they have no epoch.
func TestGolden_FirstReleaseEntriesObeyInvalidateAll(t *testing.T) {
	rdb := restore(t, golden(t)["778e61a"])
	for i, want := range []error{nil, errLoaded, errLoaded} { // before it, after it, and in a process that comes later
		client, err := open(rdb)
		if err != nil {
			t.Fatal(err)
		}
		text := reader[string](t, client, "text", lasting)
		if i == 1 {
			if err := text.InvalidateAll(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		for _, key := range []string{"k", "empty"} {
			if _, err := text.Get(t.Context(), key); !errors.Is(err, want) {
				t.Errorf("%d: %s gave %v, want %v", i, key, err, want)
			}
		}
		if err := client.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// TestGolden_CoversEveryFormat checks that each storage format has a golden set, so that later releases must
// keep reading it.
func TestGolden_CoversEveryFormat(t *testing.T) {
	known := map[string]string{}
	for release, set := range golden(t) {
		for key, raw := range set {
			known[formAt(key, string(raw))] = release
		}
	}
	rdb := restore(t, nil)
	text, err := today("write", "-redis", rdb.Options().Addr).Output()
	var stored map[string][]byte
	if err := errors.Join(err, json.Unmarshal(text, &stored)); err != nil || len(stored) == 0 {
		t.Fatal(len(stored), err)
	}
	for key, raw := range stored {
		if form := formAt(key, string(raw)); known[form] == "" {
			t.Errorf("%s is stored in a format that is not in testdata: %q. Check that the last release can read it, and add a set; see main.go", key, form)
		}
	}
}

var numbers, owners = regexp.MustCompile(`\b[0-9]+\b`), regexp.MustCompile(`\b[0-9a-f]{32}\b`)

// formAt is formOf for any key, including those that hold neither an entry nor text.
func formAt(key, raw string) string {
	switch key {
	case historyKey:
		return fmt.Sprintf("a history, with %d bytes after the last token", len(raw)%8)
	case marksKey, marksKey + ":copy":
		return fmt.Sprintf("marks, with %d bytes after the last record", len(raw)%16)
	case bufferKey:
		const header, length, kind = 29, 4, 5
		return fmt.Sprintf("%q with %q", raw[:kind], raw[header+length:][:kind])
	}
	if strings.HasPrefix(key, marksKey+":checked:") {
		return fmt.Sprintf("a stamp with %d fields", len(strings.Fields(raw)))
	}
	return formOf(raw)
}

// formOf returns a signature of an entry's format: for a frame, its format, kind, flags and header length or sections;
// for text, everything but its numbers.
func formOf(raw string) string {
	const leased = "\x9fNS4"
	if strings.HasPrefix(raw, leased) {
		return "a lease on " + formOf(raw[112:])
	}
	if strings.HasPrefix(raw, compactMagic) {
		var sections []byte
		for at := 32; raw[4]&8 != 0 && raw[at] != 0; at += 2 + int(raw[at+1]) {
			sections = append(sections, raw[at])
		}
		return fmt.Sprintf("%q and the sections %v", raw[:5], sections)
	}
	if len(raw) > 104 && raw[0] == 0x9f {
		keyAndValue := binary.BigEndian.Uint32([]byte(raw[96:])) + binary.BigEndian.Uint32([]byte(raw[100:]))
		return fmt.Sprintf("%q and a header of %d bytes", raw[:6], len(raw)-int(keyAndValue))
	}
	return numbers.ReplaceAllString(owners.ReplaceAllString(raw, "owner"), "0")
}

// TestGolden_FirstReleaseEntriesStayInvalidAfterEpochLoss checks that a running process notices a lost epoch
// and starts a new one before a new process can accept the entries of v0.1.0.
func TestGolden_FirstReleaseEntriesStayInvalidAfterEpochLoss(t *testing.T) {
	redistest.Slow(t)
	rdb := restore(t, golden(t)["778e61a"])
	there, err := cache.Open(rdb, cache.Config{Namespace: namespace})
	if err != nil {
		t.Fatal(err)
	}
	defer there.Close()
	text := reader[string](t, there, "text", lasting)
	if err := text.InvalidateAll(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := text.Get(t.Context(), "k"); !errors.Is(err, errLoaded) {
		t.Fatal(err)
	}
	const epoch = namespace + ":c:text"
	rdb.Del(t.Context(), epoch)
	for deadline := time.Now().Add(15 * time.Second); rdb.Exists(t.Context(), epoch).Val() == 0; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the lost epoch was not detected")
		}
	}
	later, err := open(rdb)
	if err != nil {
		t.Fatal(err)
	}
	defer later.Close()
	if v, err := reader[string](t, later, "text", lasting).Get(t.Context(), "k"); !errors.Is(err, errLoaded) {
		t.Errorf("a process that came later read %q, %v", v, err)
	}
}
