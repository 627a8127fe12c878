package history

import (
	"fmt"
	"slices"
	"sort"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// checker tracks the lowest version that each instance may return.
type checker struct {
	t     testing.TB
	bound time.Duration // every instance must see a confirmed invalidation within this time
	rows  map[string]*row

	answers atomic.Int64
	era     atomic.Int64 // odd while Redis may lose confirmed writes
	wrong   atomic.Int64
}

// row is a row of the database.
type row struct {
	commit sync.Mutex // held while a version is committed

	mu        sync.Mutex
	versions  int              // guarded by mu; the number committed
	floors    map[string]floor // guarded by mu; by instance
	confirmed []confirmation   // guarded by mu; each has the highest version confirmed so far
}

// floor is the lowest version that an instance may return.
type floor struct {
	version int
	why     string
	since   time.Time
}

// confirmation records that Redis confirmed the invalidation or write of a version.
type confirmation struct {
	at      time.Time
	version int
}

func newChecker(t testing.TB, bound time.Duration, keys []string) *checker {
	c := &checker{t: t, bound: bound, rows: map[string]*row{}}
	for _, key := range keys {
		c.rows[key] = &row{floors: map[string]floor{}}
	}
	return c
}

// version returns the latest committed version.
func (r *row) version() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.versions
}

// commits registers the next version before its commit, so that no read returns an unknown one.
func (r *row) commits() (version int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.versions++
	return r.versions
}

// now returns the era. An operation that spans eras proves nothing.
func (c *checker) now() int64 { return c.era.Load() }

// forget starts a new era. It is called before and after a failover, during which Redis may lose confirmed
// writes.
func (c *checker) forget() {
	c.era.Add(1)
	for _, r := range c.rows {
		r.mu.Lock()
		clear(r.floors)
		r.confirmed = nil
		r.mu.Unlock()
	}
}

// raise sets the lowest version that an instance may return for a key.
func (c *checker) raise(era int64, instance, key string, version int, why string) {
	r := c.rows[key]
	r.mu.Lock()
	defer r.mu.Unlock()
	if era == c.now() && era%2 == 0 && version > r.floors[instance].version {
		r.floors[instance] = floor{version, why, time.Now()}
	}
}

// confirm records that Redis confirmed the invalidation of a key at a version.
func (c *checker) confirm(era int64, key string, version int) {
	r := c.rows[key]
	r.mu.Lock()
	defer r.mu.Unlock()
	if era != c.now() || era%2 == 1 {
		return
	}
	now := time.Now()
	if n := len(r.confirmed); n > 0 {
		version = max(version, r.confirmed[n-1].version)
	}
	if old := r.before(now.Add(-c.bound)); old > len(r.confirmed)/2 { // only the newest confirmation older than the bound matters
		r.confirmed = slices.Delete(r.confirmed, 0, old-1)
	}
	r.confirmed = append(r.confirmed, confirmation{now, version})
}

// before returns the number of confirmations up to a time. r.mu must be held.
func (r *row) before(at time.Time) int {
	return sort.Search(len(r.confirmed), func(i int) bool { return r.confirmed[i].at.After(at) })
}

// gap records that an instance discarded its local entries at a time. It may still be unaware of later
// confirmations.
func (c *checker) gap(instance string, at time.Time) {
	era := c.now()
	for key, r := range c.rows {
		c.raise(era, instance, key, r.inRedis(at), "had a gap since")
	}
}

// inRedis returns the lowest version that Redis may serve after a time.
func (r *row) inRedis(at time.Time) (version int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.inRedisLocked(at)
}

func (r *row) inRedisLocked(at time.Time) (version int) {
	if n := r.before(at); n > 0 {
		return r.confirmed[n-1].version
	}
	return 0
}

// question is a read in progress.
type question struct {
	era      int64
	instance string
	key      string
	begun    time.Time
	floor    floor // the lowest valid result
}

// ask registers the start of an instance's read.
func (c *checker) ask(in instance, key string) question {
	q := question{era: c.now(), instance: in.name(), key: key, begun: time.Now()}
	r := c.rows[key]
	r.mu.Lock()
	defer r.mu.Unlock()
	q.floor = r.floors[q.instance]
	if v := r.inRedisLocked(q.begun.Add(-c.bound)); v > q.floor.version {
		q.floor = floor{v, "had exceeded the staleness bound", q.begun}
	}
	return q
}

// askRedis registers the start of a direct read from Redis.
func (c *checker) askRedis(key string) question {
	q := question{era: c.now(), instance: "Redis", key: key, begun: time.Now()}
	q.floor = floor{c.rows[key].inRedis(q.begun), "had confirmed that", q.begun}
	return q
}

// answer checks the result of a read.
func (c *checker) answer(q question, value string) {
	key, text, _ := strings.Cut(value, "/")
	version, err := strconv.Atoi(text)
	r := c.rows[q.key]
	r.mu.Lock()
	newest := r.versions
	r.mu.Unlock()
	same := c.now() == q.era && q.era%2 == 0
	switch {
	case key != q.key || err != nil:
		c.report(q, "a value of another key, or none: %q", value)
	case version > newest:
		c.report(q, "version %d, which was never committed: there are %d", version, newest)
	case same && version < q.floor.version:
		c.report(q, "version %d of %q, and not %d or a newer one: it %s, %v before", version, q.key, q.floor.version, q.floor.why, q.begun.Sub(q.floor.since))
	}
	c.answers.Add(1)
}

// failed reports a read error. None is expected, because the database never fails.
func (c *checker) failed(q question, err error) { c.report(q, "an error for %q: %v", q.key, err) }

// report fails the test.
func (c *checker) report(q question, format string, args ...any) {
	if c.wrong.Add(1) <= 10 {
		c.t.Errorf("%s answered %s", q.instance, fmt.Sprintf(format, args...))
	}
}
