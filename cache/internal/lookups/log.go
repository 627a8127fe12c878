package lookups

import (
	"slices"
	"sync"
	"sync/atomic"
)

// Log records the lookups of one load. The zero value is ready to use.
type Log struct {
	mu    sync.Mutex
	ended bool          // guarded by mu
	found map[any]value // guarded by mu; by key
}

// uncomparableKey stands for each key that only a custom context can have.
type uncomparableKey struct{}

// Note records a lookup and its result.
func (l *Log) Note(key, result any) {
	if isHarmlessKey(key) {
		return
	}
	if !isComparable(key) {
		key = uncomparableKey{}
	}
	v := classify(result)

	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ended {
		return
	}
	if l.found == nil {
		l.found = map[any]value{}
	}
	if v.kind >= l.found[key].kind {
		l.found[key] = v
	}
}

func (l *Log) end() map[any]value {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ended = true
	return l.found
}

// Outcome is how a load has ended. Loggers read the context after an error or a missing row, which therefore does not tell what
// the next load will look up.
type Outcome uint8

const (
	Failed    Outcome = iota // its lookups are not reported
	Described                // it has a result that could be stored, but is not a row of the loader
	FoundRow                 // its lookups become Keys.Latest
)

// Verdict says who may get the result of a load.
type Verdict struct {
	Private bool
	Absent  Set // the undeclared keys that it has looked up in vain, and those of pools
}

// Coverage is how the cache keys of a load relate to the result of one lookup.
type Coverage uint8

const (
	NotCovered Coverage = iota // they say nothing about its key
	Covered                    // they stand for that result
	Differs                    // they stand for another
)

// Judge ends the log of a load.
func (ks *Keys) Judge(l *Log, outcome Outcome, coverageOf func(key, result any) Coverage) (verdict Verdict) {
	var all, inVain []*knownKey
	refuse := func(k *knownKey, v value, cause Cause) {
		verdict.Private = true
		if outcome != Failed {
			ks.report(k, v, cause)
		}
	}
	found := l.end()
	for key := range found { // first, because that may make the name of another ambiguous
		ks.find(key)
	}
	for key, v := range found {
		k := ks.find(key)
		if k == nil {
			refuse(&ks.overflow, v, UnknownKey)
			continue
		}
		if v.kind == harmless {
			continue
		}
		coverage := NotCovered
		if !ks.Allowed.has(k) {
			coverage = coverageOf(key, v.is)
		}
		if coverage != NotCovered {
			k.declared.Store(true)
		}

		switch {
		case ks.isPrivate(k, v):
			refuse(k, v, k.causeOf(v))
		case coverage == Differs:
			refuse(k, v, Contradicted)
		case !ks.isDeclared(k), v.kind == pool:
			inVain = append(inVain, k)
		}
		all = append(all, k)
		if v.kind == transaction {
			ks.expect(k)
		}
		if outcome != Failed {
			k.noteSeen(v)
		}
	}
	verdict.Absent = ks.number(inVain)
	if !verdict.Absent.Known() {
		refuse(&ks.overflow, value{}, UnknownKey)
	}
	ks.learn(outcome, all)
	return verdict
}

func (k *knownKey) noteSeen(v value) {
	setOnce(&k.seen)
	if v.kind == pool {
		setOnce(&k.pool)
	}
}

// expect adds the key of a transaction to Latest, however its load has ended. Sharing the transaction may be why that has failed.
func (ks *Keys) expect(k *knownKey) {
	keys := ks.members(ks.Latest()).keys
	if !slices.Contains(keys, k) {
		ks.latest.Store(uint32(ks.number(append(slices.Clip(keys), k))))
	}
}

func (ks *Keys) learn(outcome Outcome, keys []*knownKey) {
	if outcome != Failed {
		setOnce(&ks.learned)
	}
	if outcome != FoundRow {
		return
	}
	if s := ks.number(keys); s != ks.Latest() {
		ks.latest.Store(uint32(s))
	}
}

// setOnce avoids writing to memory that every hit reads.
func setOnce(flag *atomic.Bool) {
	if !flag.Load() {
		flag.Store(true)
	}
}
