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

// checker knows what each instance may answer.
type checker struct {
	t     testing.TB
	bound time.Duration // after it everybody must have learned of an invalidation that Redis confirmed
	rows  map[string]*row

	answers atomic.Int64
	era     atomic.Int64 // odd while Redis may lose what it has confirmed
	wrong   atomic.Int64
}

// row is a row of the database.
type row struct {
	commit sync.Mutex // held while a version is committed

	mu        sync.Mutex
	versions  int              // guarded by mu; that were committed
	floors    map[string]floor // guarded by mu; by instance
	confirmed []confirmation   // guarded by mu; what Redis confirmed, each with the highest version so far
}

// floor is the least version that an instance may answer with.
type floor struct {
	version int
	why     string
	since   time.Time
}

// confirmation says that a version was invalidated, or written through, and that Redis confirmed
// it.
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

// version is the newest one that was committed.
func (r *row) version() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.versions
}

// commits records that the next version is about to be committed, so that nobody reads what is not known yet.
func (r *row) commits() (version int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.versions++
	return r.versions
}

// now is the era. What began in another one than it ended in proves nothing.
func (c *checker) now() int64 { return c.era.Load() }

// forget is called when Redis begins, and when it ceases, to be allowed to lose what it has
// confirmed: a failover.
func (c *checker) forget() {
	c.era.Add(1)
	for _, r := range c.rows {
		r.mu.Lock()
		clear(r.floors)
		r.confirmed = nil
		r.mu.Unlock()
	}
}

// raise says that an instance must not answer with less than a version of a key from now on.
func (c *checker) raise(era int64, instance, key string, version int, why string) {
	r := c.rows[key]
	r.mu.Lock()
	defer r.mu.Unlock()
	if era == c.now() && era%2 == 0 && version > r.floors[instance].version {
		r.floors[instance] = floor{version, why, time.Now()}
	}
}

// confirm says that Redis has confirmed an invalidation of a key, made when it had a version.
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
	if old := r.before(now.Add(-c.bound)); old > len(r.confirmed)/2 { // of what is older than the bound the newest is enough
		r.confirmed = slices.Delete(r.confirmed, 0, old-1)
	}
	r.confirmed = append(r.confirmed, confirmation{now, version})
}

// before is how many confirmations came before a moment, or at it. r.mu is held.
func (r *row) before(at time.Time) int {
	return sort.Search(len(r.confirmed), func(i int) bool { return r.confirmed[i].at.After(at) })
}

// gap says that an instance has declared all void that it had heard and kept, at a moment. What
// Redis confirmed later, the instance may not know.
func (c *checker) gap(instance string, at time.Time) {
	era := c.now()
	for key, r := range c.rows {
		c.raise(era, instance, key, r.inRedis(at), "had a gap since")
	}
}

// inRedis is the least version that Redis may serve after a moment.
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

// question is one read that is under way.
type question struct {
	era      int64
	instance string
	key      string
	begun    time.Time
	floor    floor // the least version that may be answered
}

// ask begins a read of an instance.
func (c *checker) ask(in instance, key string) question {
	q := question{era: c.now(), instance: in.name(), key: key, begun: time.Now()}
	r := c.rows[key]
	r.mu.Lock()
	defer r.mu.Unlock()
	q.floor = r.floors[q.instance]
	if v := r.inRedisLocked(q.begun.Add(-c.bound)); v > q.floor.version {
		q.floor = floor{v, "had no more time to miss it", q.begun}
	}
	return q
}

// askRedis begins a look into Redis itself.
func (c *checker) askRedis(key string) question {
	q := question{era: c.now(), instance: "Redis", key: key, begun: time.Now()}
	q.floor = floor{c.rows[key].inRedis(q.begun), "had confirmed that", q.begun}
	return q
}

// answer checks what a read returned.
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

// failed records that a read returned an error, which is one too many: the database never fails.
func (c *checker) failed(q question, err error) { c.report(q, "an error for %q: %v", q.key, err) }

// report fails the test.
func (c *checker) report(q question, format string, args ...any) {
	if c.wrong.Add(1) <= 10 {
		c.t.Errorf("%s answered %s", q.instance, fmt.Sprintf(format, args...))
	}
}
