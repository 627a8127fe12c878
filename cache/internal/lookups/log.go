package lookups

import (
	"reflect"
	"sync"
)

// Log records the lookups of one load. The zero value is ready to use.
type Log struct {
	mu    sync.Mutex
	ended bool          // guarded by mu
	found map[any]value // guarded by mu; by key
}

// Note records a lookup and its result.
func (l *Log) Note(key, result any) {
	if isHarmlessKey(key) {
		return
	}
	key = comparableKey(key)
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

// comparableKey replaces a key that only a custom context can have with its type.
func comparableKey(key any) any {
	if reflect.ValueOf(key).Comparable() {
		return key
	}
	return reflect.TypeOf(key)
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
	Absent  Mask // the undeclared keys that it has looked up in vain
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
	var all, undeclared Mask
	refuse := func(k *knownKey, key any, v value, cause Cause) {
		verdict.Private = true
		if outcome != Failed {
			ks.report(k, nameOf(key), v, cause)
		}
	}
	for key, v := range l.end() {
		k := ks.find(key)
		if k == nil {
			refuse(&ks.overflow, key, v, TooManyKeys)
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
			refuse(k, key, v, v.cause())
		case coverage == Differs:
			refuse(k, key, v, Contradicted)
		case !ks.isDeclared(k):
			verdict.Absent |= k.bits
		}
		all |= k.bits
		if !ks.isDeclared(k) {
			undeclared |= k.bits
		}
	}
	changed := all != ks.Latest() || undeclared != ks.Undeclared() // every hit reads these, so they are rarely written
	if outcome == FoundRow && changed {
		ks.latest.Store(uint32(all))
		ks.undeclared.Store(uint32(undeclared))
	}
	return verdict
}
