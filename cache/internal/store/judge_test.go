package store

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/internal/servertime"
)

// leaseOutcomes maps each verdict on a fresh entry or a live lease to the lease script's outcome.
var leaseOutcomes = map[verdict]int64{
	isEntry: leaseFound, isOtherFields: leaseFound, isLease: leaseHeld, isWriting: leaseWriting, isNewer: leaseNewer,
	isInvalidated: leaseGranted, isOrphan: leaseGranted, isOtherType: leaseGranted, isOlder: leaseGranted,
	isForeign: leaseGranted, isBroken: leaseGranted,
}

// storedCase is the content of a key, as seen by a reader with an epoch and a companion id.
type storedCase struct {
	name, key, raw     string
	epoch, companionOf uint64
}

// storedCases returns fresh entries and live leases with every combination of the fields that judge
// examines, followed by damaged and foreign ones. now is the server's time.
func storedCases(s *testStore, now servertime.Server) (cases []storedCase) {
	loaded, ends := now-servertime.Server(time.Second.Microseconds()), now+servertime.Server(s.LeaseTTL.Microseconds())
	epoch := uint64(loaded)/initialEpochStep*initialEpochStep - 1 // of an InvalidateAll just before the load
	kinds := map[string]frame.Frame{
		"value":          {Kind: frame.KindValue, FreshUntil: ends, Expires: ends, Payload: "payload"},
		"negative":       {Kind: frame.KindNegative, FreshUntil: ends, Expires: ends},
		"lease":          {Kind: frame.KindLease, FreshUntil: servertime.Server(s.LeaseTTL.Microseconds()), Lease: LeaseToRead.newToken(), LeaseExpiry: ends},
		"writer's lease": {Kind: frame.KindLease, FreshUntil: servertime.Server(s.LeaseTTL.Microseconds()), Lease: LeaseToWrite.newToken(), LeaseExpiry: ends},
	}
	add := func(name string, f frame.Frame, epoch, companionOf uint64, edit func(raw string) string) {
		key := fmt.Sprint(s.Prefix, len(cases))
		f.Key += key
		raw := f.Text()
		if edit != nil {
			raw = edit(raw)
		}
		cases = append(cases, storedCase{name, key, raw, epoch, companionOf})
	}
	for kind, f := range kinds {
		f.LoadedAt = loaded
		for f.Schema = s.Schema - 1; f.Schema <= s.Schema+1; f.Schema++ {
			for _, header := range []string{"plain", "tagged", "compact"} {
				f.Fill, f.Tagged, f.Compact = 1, header == "tagged", header == "compact" && f.Kind != frame.KindLease
				for _, f.Shape = range []frame.Shape{s.shape, frame.NewShape("other")} {
					for _, f.Epoch = range []uint64{epoch - 1, epoch, epoch + 1} {
						for _, ids := range [][2]uint64{{0, 0}, {0, 7}, {7, 0}, {7, 7}, {7, 8}} {
							f.CompanionOf = ids[0]
							name := fmt.Sprintf("%s, %s header, schema %d, shape %v, epoch %+d, companion ids %v", kind, header, f.Schema, f.Shape, int64(f.Epoch-epoch), ids)
							add(name, f, epoch, ids[1], nil)
						}
					}
				}
			}
			f.CompanionOf, f.Tagged, f.Compact = 0, false, false
		}

		f.Schema, f.Shape, f.Fill, f.Epoch = s.Schema, s.shape, 1, epoch
		set := func(at int, b byte) func(string) string {
			return func(raw string) string { return raw[:at] + string([]byte{b}) + raw[at+1:] }
		}
		for name, edit := range map[string]func(string) string{
			"empty":                    func(string) string { return "" },
			"only the magic":           func(raw string) string { return raw[:3] },
			"truncated header":         func(raw string) string { return raw[:shortHeaderBytes-1] },
			"truncated body":           func(raw string) string { return raw[:len(raw)-1] },
			"trailing byte":            func(raw string) string { return raw + "x" },
			"text":                     func(raw string) string { return strings.Repeat("x", len(raw)) },
			"wrong magic":              set(0, 'x'),
			"older format":             set(3, '0'),
			"format of another header": set(3, layoutTagged),
			"newer format":             set(3, layoutLeased+1),
			"newer format and no more": func(raw string) string { return set(3, layoutLeased+1)(raw)[:4] },
			"unknown kind":             set(offKind, '?'),
			"unknown flag":             set(offFlags, 0x80),
			"epoch out of range":       set(offEpoch, 0xff),
		} {
			add(kind+", "+name, f, epoch, 0, edit)
		}
		if f.Compact = f.Kind != frame.KindLease; f.Compact {
			other := f
			other.Structure = 7
			add(kind+", another structure", other, epoch, 0, nil)
			for name, edit := range map[string]func(string) string{
				"truncated header":  func(raw string) string { return raw[:compactBytes-1] },
				"no sections":       func(raw string) string { return raw[:compactBytes] },
				"truncated section": func(raw string) string { return raw[:compactBytes+2] },
				"truncated body":    func(raw string) string { return raw[:len(raw)-1] },
				"trailing byte":     func(raw string) string { return raw + "x" },
				"unknown flag":      set(offCompactFlags, 0x88),
				"unknown section":   set(compactBytes, sectionCount),
				"long section":      set(compactBytes+1, 9),
				"huge section": func(raw string) string {
					return raw[:compactBytes] + "\x07\x08" + strings.Repeat("\xff", 8) + raw[compactBytes:]
				},
				"epoch out of range":  set(offCompactEpoch, 0xff),
				"marker of its lease": set(offLayout, layoutLeased),
				"only a lease's header": func(raw string) string {
					return set(offLayout, layoutLeased)(raw + strings.Repeat("x", headerBytes))[:headerBytes]
				},
			} {
				add(kind+", compact, "+name, f, epoch, 0, edit)
			}
		}
		f.Key = "other:"
		for f.Schema = s.Schema - 1; f.Schema <= s.Schema+1; f.Schema++ {
			for _, f.Compact = range []bool{false, f.Kind != frame.KindLease} {
				add(fmt.Sprintf("%s of another key, schema %d, compact %v", kind, f.Schema, f.Compact), f, epoch, 0, nil)
			}
		}
	}
	return cases
}

// judge and lua/lease.lua implement the same rules. If they disagreed, a reader could wait for a lease
// that does not exist, or replace an entry that it must leave alone.
func TestJudge_AgreesWithTheLeaseScript(t *testing.T) {
	s := newTestStore(t, func(c *Settings) { c.LeaseTTL = time.Hour })
	ctx, admin := t.Context(), s.server.Admin()
	now, err := admin.Time(ctx).Result()
	if err != nil {
		t.Fatal(err)
	}
	seen := map[verdict]bool{}
	for _, c := range storedCases(s, servertime.FromWall(now)) {
		var f frame.Frame
		err := s.parse(&f, c.key, c.raw)
		v := s.judge(&f, err, c.key, c.epoch, c.companionOf)
		seen[v] = true
		want, wanted := leaseOutcomes[v], leaseAttempt{Request: &Request{Epoch: c.epoch, companionOf: c.companionOf}, key: c.key, token: LeaseToRead.newToken()}
		if v == isBroken || v == isForeign {
			wanted.unusable = Digest(c.raw) // the script relies on the reader for these verdicts
			if f.Lease.IsWriter() && intactLayout(c.raw) {
				want = leaseWriting // the writer is about to replace the entry, and keeps its lease
			}
		}
		if err := admin.Set(ctx, c.key, c.raw, s.LeaseTTL).Err(); err != nil {
			t.Fatal(err)
		}
		command := s.leaseCommand(ctx, LeaseToRead, &wanted)
		if err := s.redis.Read.Do(ctx, command); err != nil {
			t.Fatal(err)
		}
		reply, err := command.Slice()
		if err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		if reply[0] != want {
			t.Errorf("%s: the script's outcome is %v, want %d for verdict %d", c.name, reply[0], want, v)
		}
	}
	if len(seen) != int(isBroken)+1 {
		t.Errorf("the cases cover only the verdicts %v", seen)
	}
}

// intactLayout reports whether a frame's format and lengths are valid, whatever its other fields hold.
func intactLayout(raw string) bool {
	if len(raw) < shortHeaderBytes {
		return false
	}
	repaired := []byte(raw)
	repaired[offKind], repaired[offFlags], repaired[offEpoch] = frame.KindValue, 0, 0
	return new(frame.Frame).Parse(string(repaired)) == nil
}
