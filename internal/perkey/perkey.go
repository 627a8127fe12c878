// Package perkey provides reference-counted values by key.
package perkey

import "sync"

// Map holds a value for each key that is in use. It is safe for concurrent use.
type Map[T any] struct {
	make func() T

	mu    sync.Mutex
	byKey map[string]*use[T] // guarded by mu
}

type use[T any] struct {
	value T
	users int // guarded by the map's mu
}

// New returns a Map that creates values with the given function.
func New[T any](make func() T) *Map[T] {
	return &Map[T]{make: make, byKey: map[string]*use[T]{}}
}

// Enter returns the value of a key, creating it if necessary. The value is removed when all of its users have
// called leave.
func (m *Map[T]) Enter(key string) (value T, leave func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	u := m.byKey[key]
	if u == nil {
		u = &use[T]{value: m.make()}
		m.byKey[key] = u
	}
	u.users++
	return u.value, func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		u.users--
		if u.users == 0 {
			delete(m.byKey, key)
		}
	}
}

// Do calls f with the value of a key, if the key is in use. f must not call the Map.
func (m *Map[T]) Do(key string, f func(T)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if u := m.byKey[key]; u != nil {
		f(u.value)
	}
}

// DoAll calls f with each value. f must not call the Map.
func (m *Map[T]) DoAll(f func(T)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, u := range m.byKey {
		f(u.value)
	}
}
