package operate

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

type meeting struct {
	At    time.Time
	notes string
}

// inUTC is a codec that, like msgpack, stores no offset.
var inUTC = cache.NewCodec[meeting]("utc", func(m *meeting) ([]byte, error) { return json.Marshal(meeting{At: m.At.UTC()}) },
	func(data []byte, m *meeting) error { return json.Unmarshal(data, m) })

// An audit must find a value that stays in the local tier equal to its source, and must not count a transient field.
func TestAudit_AcceptsAValueThatTheCodecWouldChange(t *testing.T) {
	tokyo := time.Date(2026, 1, 2, 15, 34, 0, 0, time.FixedZone("", 9*60*60))
	always := func(_, _ meeting) bool { return true }
	for name, c := range map[string]struct {
		row    meeting
		hooks  cache.Hooks[int, meeting]
		fields []string
	}{
		"changed offset":   {meeting{At: tokyo}, cache.Hooks[int, meeting]{Codec: inUTC}, []string{".At"}},
		"with Equal":       {meeting{At: tokyo}, cache.Hooks[int, meeting]{Codec: inUTC, Equal: always}, []string{".At"}},
		"unexported field": {meeting{tokyo, "notes"}, cache.Hooks[int, meeting]{}, []string{".notes"}},
		"nothing stored":   {meeting{notes: "notes"}, cache.Hooks[int, meeting]{}, []string{".notes"}},
		"transient":        {meeting{At: tokyo}, cache.Hooks[int, meeting]{Codec: inUTC, Transient: []string{".At"}}, nil},
		"already in UTC":   {meeting{At: tokyo.UTC()}, cache.Hooks[int, meeting]{Codec: inUTC}, nil},
	} {
		for _, mode := range []cache.Mode{cache.ModeOn, cache.ModeShadow} {
			t.Run(name+"/"+string(mode), func(t *testing.T) {
				InFakeTimeInBothModes(t, func(t *testing.T, client *cache.Client) {
					load := func(context.Context, int) (meeting, error) { return c.row, nil }
					meetings := MustNew(t, client, "meeting", cache.Single(load), cache.Policy{TTL: time.Hour, AuditRate: 1, Mode: mode}, c.hooks)
					for range 2 {
						Must(meetings.Get(t.Context(), 1))
						time.Sleep(time.Second)
					}
					WantAudits(t, meetings, AuditCounts{Matches: 1})
					found := client.Check(t.Context())
					if len(found) != len(c.fields) || len(found) > 0 && !strings.HasSuffix(found[0].What, "changes "+c.fields[0]) {
						t.Errorf("findings: %v, want only %q", found, c.fields)
					}
				})
			})
		}
	}
}

// The callers of a cache see the offset of a time, so its change is a mismatch although the instant is the same.
func TestAudit_NoticesAChangedOffset(t *testing.T) {
	for _, mode := range []cache.Mode{cache.ModeOn, cache.ModeShadow} {
		t.Run(string(mode), func(t *testing.T) {
			InFakeTimeInBothModes(t, func(t *testing.T, client *cache.Client) {
				var offset atomic.Int64
				load := func(context.Context, int) (meeting, error) {
					return meeting{At: time.Unix(1e9, 0).In(time.FixedZone("", int(offset.Load())))}, nil
				}
				meetings := MustNew(t, client, "meeting", cache.Single(load), cache.Policy{TTL: time.Hour, AuditRate: 1, Mode: mode})
				Must(meetings.Get(t.Context(), 1))
				AwaitIdle(t, client)
				offset.Store(9 * 60 * 60)
				Must(meetings.Get(t.Context(), 1))
				time.Sleep(time.Minute) // AuditDelay

				WantAudits(t, meetings, AuditCounts{Mismatches: 1})
				if m := meetings.Mismatches(); len(m) != 1 || m[0].Kind != cache.MismatchChanged || !slices.Equal(m[0].Fields, []string{".At"}) {
					t.Errorf("mismatches: %+v", m)
				}
			})
		})
	}
}
