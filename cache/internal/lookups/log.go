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

// Judge ends the log of a load. covers reports whether the keys of the cache cover a context key.
func (ks *Keys) Judge(l *Log, outcome Outcome, covers func(key any) bool) (verdict Verdict) {
	var all, undeclared Mask
	for key, v := range l.end() {
		k := ks.find(key)
		if k == nil {
			verdict.Private = true
			ks.report(&ks.overflow, nameOf(key), v)
			continue
		}
		if v.kind == harmless {
			continue
		}
		if !ks.isDeclared(k) && covers(key) {
			k.declared.Store(true)
		}

		all |= k.bits
		private := ks.isPrivate(k, v)
		if private && outcome != Failed {
			ks.report(k, k.name, v)
		}
		verdict.Private = verdict.Private || private
		if ks.isDeclared(k) {
			continue
		}
		undeclared |= k.bits
		if !private {
			verdict.Absent |= k.bits
		}
	}
	changed := all != ks.Latest() || undeclared != ks.Undeclared() // every hit reads these, so they are rarely written
	if outcome == FoundRow && changed {
		ks.latest.Store(uint32(all))
		ks.undeclared.Store(uint32(undeclared))
	}
	return verdict
}
