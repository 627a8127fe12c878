package simulation

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// history is what happened in a run. It is guarded by world.mu until the run has ended.
type history struct {
	calls          []*call
	origins        []*origin // by id
	invalidations  []*invalidation
	loaderCalls    []*loaderCall
	queries        []*span
	leasesSeen     []leaseSeen
	tagSets        []time.Duration            // when Redis created the set of invalidated tags
	holdings       map[int][]holding          // by key of the cache values
	changed        map[*step]map[string]bool  // the Redis keys that each fault has changed
	counterChanges map[string][]counterChange // by Redis key
	behind         []span                     // when Redis had an older epoch or tag number than it had had before
	giveUps        []giveUp
	lossReports    []lossReport
	mismatches     []mismatch
	events         []event
	finalReads     time.Duration // when the reads of converge began
}

// span is an interval since the start of the run.
type span struct{ start, end time.Duration }

func (s span) overlaps(other span) bool { return s.start <= other.end && other.start <= s.end }
func (s span) length() time.Duration    { return s.end - s.start }

// call is one call of the library.
type call struct {
	span    // end is everything until it returns
	process *process
	action  action
	cache   cacheName
	keys    []int
	mode    readMode
	timeout time.Duration
	tags    []string // of InvalidateTags
	tx      *txState // of an invalidation in the mode inTx

	acquired   time.Duration // when the lock of underLock was acquired
	mustSee    row           // for inJob, the version that the transaction committed
	tracked    bool          // it is a nested read that becomes a dependency
	direct     bool          // it is inJob, or a nested read caused by such a call
	background bool          // it is a nested read caused by a refresh or an audit

	implicit      bool          // the library has made it; see giveUp
	sawError      bool          // its process has counted a Redis error during it
	deletePending bool          // in its cache and process, at its start or end
	breakerOpen   bool          // at its start or end
	canceled      bool          // it is a nested read whose loader's context ended
	inCallback    time.Duration // the time spent in the function of Update
	applied       bool          // the condition of Add, Replace, Extend or Take held
	deadline      time.Duration // of Extend
	err           error
	results       []result  // of a read
	written       []*origin // by Set or Update
}

// txState is what the invalidations inside one InTx share.
type txState struct {
	finish *call // nil until it returns
}

// sentBy reports whether an invalidation may have been sent by a time. One in a transaction waits for the finish.
func (c *call) sentBy(at time.Duration) bool {
	if c.mode != inTx {
		return c.start <= at
	}
	return c.tx.finish != nil && c.tx.finish.start <= at
}

func (c *call) is(actions ...action) bool { return slices.Contains(actions, c.action) }
func (c *call) isRead() bool              { return c.is(get, getResult, getMany, getCached, fetch, lookup) }

// concerns reports whether a call may access the entry of a key. A lookup can lead to any row.
func (c *call) concerns(key int) bool { return c.action == lookup || slices.Contains(c.keys, key) }

func (c *call) bypasses() bool { return c.mode == bypass || c.mode == inTx }

// inBackground reports whether a load was made for a refresh or an audit.
func (o *origin) inBackground() bool { return o.loaded && (o.call == nil || o.call.background) }

// result is the outcome of a read for one key.
type result struct {
	key   int
	value value
	err   error
	tier  cache.Tier // only from GetResult
	stale bool
}

// errOmitted is the result for a key that GetMany left out, because it is missing or, without a loader, not cached.
var errOmitted = errors.New("omitted")

// value is the type that all caches store.
type value struct {
	Key, Email, Group int
	Version           uint64
	Origin            int // firstOrigin plus the index in history.origins
}

// firstOrigin gives all ids the same length, because the delay of a message depends on its size.
const firstOrigin = 100_000

// origin is a load, Set or Update that produced a value for a key, or found none. Each value is unique, so the
// checker knows where the result of a read came from.
type origin struct {
	span    // of the loader call, or of the Set or Update
	process *process
	cache   cacheName
	key     int
	call    *call // that caused it; nil for a background refresh
	loaded  bool

	value       value
	absent      bool
	failed      bool // the loader returned an error
	uncommitted bool
	deadline    time.Duration // 0 if it has none
	replica     bool          // it read the replica
	parts       []part        // the rows that it contains
	inner       []*origin     // those of the entries that its loader read
}

// part is a version of a row in a value.
type part struct {
	row
	readBy *origin // the origin that read it from the database
}

// loaderCall is one call of a loader or of an index's query.
type loaderCall struct {
	span
	process *process
	call    *call // nil for a background refresh
}

// invalidation is the obligation that a call creates: values that are older must no longer be served for a key.
type invalidation struct {
	call  *call
	cache cacheName
	keys  []int
	tag   string // if it applies only to values with this tag

	// row is the version that makes older ones outdated. In the cache values, anything that was set before
	// the call is outdated instead.
	row row
	// inner holds the calls that invalidated the entries from which these keys are built.
	inner []*call
	// follows is the invalidation whose call suffices, because dependencies are tracked. It may be nil.
	follows *invalidation
	// inSessionAt is when the session received the token of this write, or 0.
	inSessionAt time.Duration
}

// leaseSeen records that a process read an entry that had a lease.
type leaseSeen struct {
	process *process
	key     string // in Redis
	at      time.Duration
}

// event is a line of the printed history that is not a call or a load.
type event struct {
	at   time.Duration
	who  string
	text string
}

func seconds(d time.Duration) string {
	if d >= everything {
		return "never"
	}
	return fmt.Sprintf("%.4f", d.Seconds())
}

func (o *origin) String() string {
	if o.absent {
		return "not found"
	}
	versions := make([]string, len(o.parts))
	for i, p := range o.parts {
		versions[i] = fmt.Sprintf("row %d v%d", p.id, p.version)
	}
	return strings.TrimSuffix(fmt.Sprintf("#%d(%s)", o.value.Origin-firstOrigin, strings.Join(versions, ", ")), "()")
}

func shortKeys(keys []int) string {
	if len(keys) > 6 {
		return fmt.Sprintf("%d keys ending in %v", len(keys), keys[len(keys)-4:])
	}
	return strings.Trim(fmt.Sprint(keys), "[]")
}

func (c *call) String() string {
	text := fmt.Sprintf("%s(%s%s)", c.action, shortKeys(c.keys), strings.Join(c.tags, " "))
	if c.cache != "" {
		text = string(c.cache) + "." + text
	}
	if c.mode != ordinary {
		text += " " + string(c.mode)
	}
	if c.mode == underLock {
		text += " from " + seconds(c.acquired)
	}
	if c.timeout > 0 {
		text += fmt.Sprintf(" with timeout %v", c.timeout.Round(100*time.Microsecond))
	}
	return text
}

func (h *history) describe(r result) string {
	if r.err != nil {
		return r.err.Error()
	}
	text := fmt.Sprintf("%+v", r.value)
	if o := h.originOf(r.value); o != nil {
		text = o.String()
	}
	if r.tier != 0 {
		text += " from " + r.tier.String()
	}
	if r.stale {
		text += ", stale"
	}
	return text
}

// originOf returns the origin of a value, or nil if there is none with exactly that value.
func (h *history) originOf(v value) *origin {
	if i := v.Origin - firstOrigin; i >= 0 && i < len(h.origins) && h.origins[i].value == v {
		return h.origins[i]
	}
	return nil
}

// lines returns the history up to the end of a violation, with one line per call, load, commit and fault. The final
// reads cannot be shrunk, so only their loads are shown before the violation.
func (h *history) lines(violation span) []string {
	events := slices.Clone(h.events)
	for _, c := range h.calls {
		if h.finalReads != 0 && h.finalReads < c.start && c.start < violation.start && !*trace {
			continue
		}
		outcomes := map[string]bool{}
		for _, r := range c.results {
			outcomes[h.describe(r)] = true
		}
		for _, o := range c.written {
			outcomes["writes "+o.String()] = true
			if o.deadline != 0 {
				outcomes["expires at "+seconds(o.deadline)] = true
			}
		}
		if c.isConditional() {
			outcomes[fmt.Sprintf("applied %v", c.applied)] = true
		}
		if !c.isRead() {
			outcomes[fmt.Sprintf("returns %v", c.err)] = true
		}
		text := fmt.Sprintf("%v until %s: %s", c, seconds(c.end), strings.Join(slices.Sorted(maps.Keys(outcomes)), "; "))
		events = append(events, event{c.start, c.process.name, strings.ReplaceAll(text, "\n", "; ")})
	}
	for _, o := range h.origins {
		if o.loaded && o.key < firstUnknownKey {
			text := fmt.Sprintf("  loads %s %d until %s: %v", o.cache, o.key, seconds(o.end), o)
			for _, note := range []struct {
				applies bool
				text    string
			}{{o.replica, " from the replica"}, {o.call == nil, " in the background"}, {o.failed, ", but fails"}} {
				if note.applies {
					text += note.text
				}
			}
			events = append(events, event{o.start, o.process.name, text})
		}
	}
	slices.SortStableFunc(events, func(a, b event) int { return cmp.Compare(a.at, b.at) })
	var lines []string
	for _, e := range events {
		if e.at <= violation.end {
			lines = append(lines, fmt.Sprintf("%8s %-5s %s", seconds(e.at), e.who, e.text))
		}
	}
	return lines
}
