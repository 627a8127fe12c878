package suite

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// Source is a fake database that counts its loads and can hold them at gates.
type Source struct {
	Mu    sync.Mutex
	Rows  map[string]string // guarded by mu
	calls int               // guarded by mu
	gates []*Gate           // guarded by mu; for future calls, in order
	err   error             // guarded by mu; if set, returned by every call
}

// Put changes a row.
func (s *Source) Put(key, value string) {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	s.Rows[key] = value
}

// Fail makes future calls return an error.
func (s *Source) Fail(err error) {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	s.err = err
}

// Loads returns how often the loader was called.
func (s *Source) Loads() int {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	return s.calls
}

// Hold makes the next ungated load wait after it has read its rows.
func (s *Source) Hold(t testing.TB) *Gate {
	g := NewGate(t)
	s.Mu.Lock()
	defer s.Mu.Unlock()
	s.gates = append(s.gates, g)
	return g
}

// Load is the loader of all instances of a world.
func (s *Source) Load(ctx context.Context, keys []string) (map[string]string, error) {
	rows, g, err := s.Read(keys)
	if err != nil {
		return nil, err
	}
	if g != nil {
		if err := g.Pass(ctx); err != nil {
			return nil, err
		}
	}
	return rows, ctx.Err()
}

func (s *Source) Read(keys []string) (map[string]string, *Gate, error) {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	s.calls++
	rows := map[string]string{}
	for _, key := range keys {
		if v, ok := s.Rows[key]; ok {
			rows[key] = v
		}
	}
	if len(s.gates) == 0 {
		return rows, nil, s.err
	}
	g := s.gates[0]
	s.gates = s.gates[1:]
	return rows, g, s.err
}

// Record is a row of a records source.
type Record struct {
	Key     string
	Version int
}

// Records is a fake database of versioned rows. It records its calls, and can block them.
type Records struct {
	mu       sync.Mutex
	versions map[string]int
	batches  [][]string
	gate     chan struct{} // nil unless loads are held
}

// NewRecords returns a source with some rows of version 1.
func NewRecords(keys ...string) *Records {
	s := &Records{versions: map[string]int{}}
	for _, key := range keys {
		s.versions[key] = 1
	}
	return s
}

// Write commits a version of a row; 0 deletes it.
func (s *Records) Write(key string, version int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if version == 0 {
		delete(s.versions, key)
		return
	}
	s.versions[key] = version
}

// Hold makes future loads wait after reading their rows, until open is called.
func (s *Records) Hold(t testing.TB) (open func()) {
	gate := make(chan struct{})
	s.mu.Lock()
	s.gate = gate
	s.mu.Unlock()
	open = sync.OnceFunc(func() {
		s.mu.Lock()
		s.gate = nil
		s.mu.Unlock()
		close(gate)
	})
	t.Cleanup(open)
	return open
}

// Load is the loader of the source.
func (s *Records) Load(ctx context.Context, keys []string) (map[string]Record, error) {
	s.mu.Lock()
	gate, rows := s.gate, make(map[string]Record, len(keys))
	for _, key := range keys {
		if version := s.versions[key]; version > 0 {
			rows[key] = Record{key, version}
		}
	}
	s.batches = append(s.batches, slices.Clone(keys))
	s.mu.Unlock()
	if gate != nil {
		select {
		case <-gate:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return rows, nil
}

// Calls returns the number of loader calls.
func (s *Records) Calls() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.batches)
}

// Asked returns all requested keys, sorted.
func (s *Records) Asked() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(slices.Values(slices.Concat(s.batches...)))
}

// BatchNames returns the keys k<from> to k<to>, padded to equal length.
func BatchNames(from, to int) (keys []string) {
	for i := from; i <= to; i++ {
		keys = append(keys, fmt.Sprintf("k%05d", i))
	}
	return keys
}

// LoadText returns a row for every key.
func LoadText[K comparable](_ context.Context, keys []K) (map[K]string, error) {
	rows := make(map[K]string, len(keys))
	for _, key := range keys {
		rows[key] = "a row"
	}
	return rows, nil
}

// FetchFor starts a read whose load takes some time. Its channel receives how long the read took.
func FetchFor(ctx context.Context, c *Articles, key int, d time.Duration) <-chan time.Duration {
	took, began := make(chan time.Duration, 1), time.Now()
	go func() {
		_, _ = c.Fetch(ctx, key, func(ctx context.Context) (Article, error) {
			select {
			case <-time.After(d):
			case <-ctx.Done():
			}
			return Draft, ctx.Err()
		})
		took <- time.Since(began)
	}()
	time.Sleep(time.Millisecond)
	return took
}

// Bulk returns n keys.
func Bulk(name string, n int) (keys []string) {
	for i := range n {
		keys = append(keys, fmt.Sprint(name, "-", i))
	}
	return keys
}

func Numbers(from, to int) (keys []int) {
	for n := from; n < to; n++ {
		keys = append(keys, n)
	}
	return keys
}

var ErrDatabase = errors.New("the database is down")

// FlakySource has a row for every key, and fails, hangs or slows down on demand.
type FlakySource struct {
	row   atomic.Pointer[string]
	fail  atomic.Pointer[error]
	Takes atomic.Int64 // nanoseconds per load
	Loads atomic.Int64
}

func NewFlakySource(row string) *FlakySource {
	m := new(FlakySource)
	m.row.Store(&row)
	return m
}

func (m *FlakySource) Fails(err error) { m.fail.Store(&err) }

func (m *FlakySource) Works() { m.fail.Store(nil) }

func (m *FlakySource) Put(row string) { m.row.Store(&row) }

func (m *FlakySource) Load(ctx context.Context, keys []int) (map[int]string, error) {
	m.Loads.Add(1)
	row := *m.row.Load()
	select {
	case <-time.After(time.Duration(m.Takes.Load())):
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if err := m.fail.Load(); err != nil {
		return nil, *err
	}
	rows := map[int]string{}
	for _, key := range keys {
		rows[key] = row
	}
	return rows, nil
}

// CheckGet checks a result, and the total number of loads.
func CheckGet(t *testing.T, c *cache.Cache[int, string], m *FlakySource, key int, want string, stale bool, why cache.Why, loads int64) {
	t.Helper()
	r, err := c.GetResult(t.Context(), key)
	if err != nil || r.Value != want || r.Stale != stale || r.Why != why || m.Loads.Load() != loads {
		t.Errorf("%+v, %v after %d loads; want %q, stale %v (%s), after %d", r, err, m.Loads.Load(), want, stale, why, loads)
	}
}
