package simulation

import (
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// The checker knows what Redis held for each key of the cache values, and what each fault changed. An exception can
// therefore require that its cause has really occurred, for that key.

const (
	valuesEpochKey = "nearside:c:values"
	tagSetKey      = "nearside:s:tags"
)

// holding is the value that Redis had for a key from a time on.
type holding struct {
	from   time.Duration
	origin *origin // nil if it had none

	// These describe the command that made the change. by is nil for a fault.
	by    *process
	sent  time.Duration
	retry bool // it repeats an unconfirmed removal from an authoritative cache
}

func epochKey(name cacheName) string { return "nearside:c:" + string(name) }

func (c *config) redisKey(name cacheName, key int) string {
	return epochKey(name) + ":" + c.encodedKey(key)
}

// counterChange is a new value of an epoch or of the highest tag number.
type counterChange struct {
	at    time.Duration
	value float64
}

// counter returns the epoch that is stored at a key, or for the tag set its highest number. It requires w.mu.
func (w *world) counter(key string) (n float64) {
	if key != tagSetKey {
		text, _ := w.server.data.Get(key)
		n, _ = strconv.ParseFloat(text, 64)
		return n
	}
	members, _ := w.server.data.SortedSet(tagSetKey)
	for _, score := range members {
		n = max(n, score)
	}
	return n
}

// observeCounters records the changes of the epochs and tag numbers that a command names. It requires w.mu.
func (w *world) observeCounters(args []string) {
	for _, key := range args {
		name, inCache := strings.CutPrefix(key, epochKey(""))
		isEpoch := inCache && !strings.Contains(name, ":")
		if !isEpoch && key != tagSetKey {
			continue
		}
		earlier, n := w.counterChanges[key], w.counter(key)
		if len(earlier) == 0 || earlier[len(earlier)-1].value != n {
			w.counterChanges[key] = append(earlier, counterChange{w.now(), n})
		}
	}
}

var originField = regexp.MustCompile(`"Origin":(\d+)`)

// observeValues records the changes of the cache values that a command or a fault has made. It requires w.mu.
func (w *world) observeValues(by *process, sent time.Duration, args []string) {
	if !slices.Contains(w.config.Caches, values) {
		return
	}
	w.observeValidity()
	for key := range w.config.Keys {
		h := holding{from: w.now(), by: by, sent: sent, retry: slices.Contains(args, "retry")}
		text, _ := w.server.data.Get(w.config.redisKey(values, key))
		if match := originField.FindStringSubmatch(text); match != nil {
			h.origin = w.origins[must1(strconv.Atoi(match[1]))-firstOrigin]
		}
		if earlier := w.holdings[key]; len(earlier) == 0 || earlier[len(earlier)-1].origin != h.origin {
			w.holdings[key] = append(earlier, h)
		}
	}
}

// observeValidity records whether the epoch or the highest tag number is lower than it has been. A missing one is not,
// but its successor can be. It requires w.mu.
func (w *world) observeValidity() {
	epoch := w.counter(valuesEpochKey)
	var tagNumber float64
	if w.config.tagged(values) {
		tagNumber = w.counter(tagSetKey)
	}
	w.highestEpoch = max(w.highestEpoch, epoch)
	w.highestTag = max(w.highestTag, tagNumber)

	behind := epoch != 0 && epoch < w.highestEpoch || tagNumber != 0 && tagNumber < w.highestTag
	wasBehind := len(w.behind) > 0 && w.behind[len(w.behind)-1].end == everything
	switch {
	case behind && !wasBehind:
		w.behind = append(w.behind, span{w.now(), everything})
	case wasBehind && !behind:
		w.behind[len(w.behind)-1].end = w.now()
	}
}

// touchesValues reports whether a command names the tag set, or a key of the cache values.
func touchesValues(args []string) bool {
	return slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, valuesEpochKey) || arg == tagSetKey })
}

// observeFault records the keys that differ from those before a fault. It requires w.mu.
func (w *world) observeFault(f *step, before snapshot) {
	w.changed[f] = map[string]bool{}
	after := w.server.snapshot()
	for _, pair := range [][2]snapshot{{before, after}, {after, before}} {
		for _, key := range pair[0] {
			if !slices.ContainsFunc(pair[1], key.equals) {
				w.changed[f][key.name] = true
			}
		}
	}
	w.observeValues(nil, 0, nil)
}

func (k storedKey) equals(other storedKey) bool {
	return k.name == other.name && k.text == other.text && maps.Equal(k.members, other.members)
}

// heldThroughout returns the value that Redis had for a key during all of a span, or nil.
func (h *history) heldThroughout(key int, during span) (held *origin) {
	for _, each := range h.holdings[key] {
		switch {
		case each.from < during.start:
			held = each.origin
		case each.from <= during.end:
			return nil
		}
	}
	return held
}

// heldDuring returns the values that Redis had for a key at any time of a span.
func (h *history) heldDuring(key int, during span) (held []*origin) {
	for _, each := range h.holdings[key] {
		if each.from < during.start {
			held = nil
		}
		if each.origin != nil && each.from <= during.end {
			held = append(held, each.origin)
		}
	}
	return held
}

// A read can find a removed value that a write replaces before the read returns.
func TestHeldDuring_IncludesAValueThatIsReplacedMeanwhile(t *testing.T) {
	first, second := new(origin), new(origin)
	h := history{holdings: map[int][]holding{0: {{from: 10, origin: first}, {from: 20, origin: second}, {from: 30}}}}
	for during, want := range map[span][]*origin{
		{1, 5}:   nil,
		{11, 15}: {first},
		{15, 25}: {first, second},
		{25, 35}: {second},
		{31, 35}: nil,
	} {
		if got := h.heldDuring(0, during); !slices.Equal(got, want) {
			t.Errorf("%v: got %d values, want %d", during, len(got), len(want))
		}
	}
}

// removals returns the changes that have left a key without a value during a span.
func (h *history) removals(key int, during span) (all []holding) {
	for _, each := range h.holdings[key] {
		if each.origin == nil && during.overlaps(span{each.from, each.from}) {
			all = append(all, each)
		}
	}
	return all
}
