package cache

import (
	"context"
	"slices"
	"time"

	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/mode"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
	"github.com/go-nearside/nearside/internal/telemetry"
)

// A read checks the local tier (fromLocal), joins or starts the key's flight (get), and reads Redis
// (lead). On a miss it continues in the background (runFlights): it takes a lease, then waits for
// another process (wait.go) or calls the loader (load.go) and stores the result (fill.go).

// attempt is a flight on its way through the tiers.
type attempt[K comparable, V any] struct {
	*flight[K, V]
	reading      store.Lookup
	why          Why           // why the loader will be called
	beside       uint64        // the id of the newer release's entry that its own is beside; 0: none
	staleReading *store.Lookup // a value in Redis that may be served stale, if there was one
	overdue      bool          // it has waited for longer than a lease lives unless it is renewed: ask the script whether the holder lives
	hedge        bool          // the lease holder is slow, so try to share its lease
	abandoned    bool          // see abandonedEarly
	waiter       waiter        // woken when it is worth looking at Redis again
}

func flightsOf[K comparable, V any](attempts []*attempt[K, V]) []*flight[K, V] {
	flights := make([]*flight[K, V], len(attempts))
	for i, a := range attempts {
		flights[i] = a.flight
	}
	return flights
}

// fromLocal returns a key's local entry, and starts its refresh if that is due. fetch is the argument
// of Fetch, or nil.
func (c *Cache[K, V]) fromLocal(ctx context.Context, key K, fetch func(context.Context) (V, error)) *local.Entry[K, V] {
	if c.local == nil || c.client.skipsLocal(ctx) {
		return nil
	}
	hash, ok := c.keys.Hash(key)
	if !ok {
		return nil
	}
	e := c.local.Get(hash, key)
	if e == nil || retriesStale(ctx, e) {
		return nil
	}
	if e.Refresh != 0 && (c.loader != nil || fetch != nil) && refreshDue(e, c.refreshes, hash, c.client.clock) {
		c.refresh(ctx, []K{key}, fetchLoader[K](fetch))
	}
	return e
}

func localAnswer[K comparable, V any](e *local.Entry[K, V]) answer[V] {
	return answer[V]{value: e.Value, err: absence(e.Negative), tier: TierLocal, why: staleReasons[e.StaleReason], stale: e.StaleReason > 0, loaded: e.Loaded, origin: e.Origin}
}

// get reads a key that the local tier did not serve. loader may be nil.
func (c *Cache[K, V]) get(ctx context.Context, op string, key K, loader Loader[K, V]) answer[V] {
	return c.getFresh(ctx, op, key, loader, freshness{})
}

// getFresh is get for an answer that meets need. If need is zero, the mode of ctx decides.
func (c *Cache[K, V]) getFresh(ctx context.Context, op string, key K, loader Loader[K, V], need freshness) (a answer[V]) {
	m := mode.Of(ctx)
	if m.Bypasses() {
		return c.getBypassed(ctx, op, key, loader)
	}
	physical, hash, err := c.keys.Physical(key)
	if err != nil {
		return answer[V]{err: opError(op, c.name, key, err)}
	}
	c.client.awaitStartup(ctx)
	done := false
	newFlight := func() *flight[K, V] {
		f := c.newFlight(key, hash)
		f.begin(c)
		f.physical, f.need = physical, need
		return f
	}
	if consistent := c.client.consistent(m); consistent && need == (freshness{}) || loader == nil {
		f := newFlight()
		c.probe(ctx, []*flight[K, V]{f}, consistent, loader)
		a, done, need = f.answer, f.completed.Load(), f.need
	}
	for arrived := c.arrive(); !done; need.repeated = true {
		a, done = c.tryGet(ctx, newFlight(), loader, arrived)
	}
	if a.err != nil && a.err != ErrNotFound && (a.err != ErrNotCached || loader != nil) {
		a.err = opError(op, c.name, key, a.err)
	}
	return a
}

// tryGet starts mine or joins another flight. It reports false if the read must be repeated.
func (c *Cache[K, V]) tryGet(ctx context.Context, mine *flight[K, V], loader Loader[K, V], arrived arrival) (answer[V], bool) {
	if err := c.usable(ctx); err != nil {
		return answer[V]{err: err}, true
	}
	need := mine.need
	mine.load = mine.alone.addCaller()
	f, others, waiting := c.flights.join(mine, arrived, c.client.clock)
	switch {
	case !others:
		if c.lead(ctx, f.load, []*flight[K, V]{f}, loader) {
			a := f.answer
			c.reuse(f)
			return a, true
		}
		defer f.load.leave()
		defer f.load.values.Release()
		defer func() { c.endSpan(f) }()
	case waiting:
		defer f.load.leave()
		f.load.joinedFrom(ctx, c.client.limiter)
		fallthrough
	default:
		c.reuse(mine)
		c.stats.joined.Add(1)
	}
	a, done := c.awaitAnswer(ctx, f, others, loader, time.Now(), arrived, need)
	if done && others && f.completed.Load() {
		telemetry.Link(ctx, f.load.traced().Context())
	}
	return a, done
}

// lead reads the flights that a caller started from Redis, in the caller's goroutine. Those that
// remain unanswered continue in the background. It reports whether Redis answered all of them.
func (c *Cache[K, V]) lead(ctx context.Context, l *loadGroup, started []*flight[K, V], loader Loader[K, V]) (completed bool) {
	if !c.client.work.Enter() {
		c.failAll(started, ErrClosed)
		return false
	}
	defer c.client.work.Leave()
	safe := false
	defer func() {
		if !safe {
			c.failAll(started, callerEnded())
		}
	}()
	ask, rest := c.selectForRedis(started)
	var due []K
	if len(ask) == 1 && l == &ask[0].alone && ask[0].Epoch != 0 { // the fast path of Get
		var found store.Lookup
		c.readOne(ctx, ask[0], &found)
		rest, due = c.useLookup(ask[0], &found, rest, due)
	} else {
		rest, due = c.readBatch(ctx, ask, rest)
	}
	c.refresh(ctx, due, loader)
	c.continueAsync(ctx, l, rest, loader)
	safe = true
	return len(rest) == 0
}

// selectForRedis returns the flights to read from Redis, and an attempt for each other one that has no
// answer yet.
func (c *Cache[K, V]) selectForRedis(started []*flight[K, V]) (ask []*flight[K, V], rest []*attempt[K, V]) {
	if !c.pending.Any() && !c.client.Local() && (len(started) == 0 || started[0].need.since == 0) {
		return started, nil
	}
	for _, f := range started {
		switch {
		case f.need.direct:
			rest = append(rest, &attempt[K, V]{flight: f, why: whyDirect})
		case c.client.Local():
			if c.completeFromProcess(f) {
				c.flights.remove(f)
			} else {
				rest = append(rest, &attempt[K, V]{flight: f, reading: store.Lookup{State: store.StateMiss}})
			}
		case c.pending.Has(f.physical):
			rest = append(rest, &attempt[K, V]{flight: f, why: WhyBypassed})
		case f.need.unverified:
			rest = append(rest, &attempt[K, V]{flight: f})
		default:
			ask = append(ask, f)
		}
	}
	return ask, rest
}

// readBatch reads flights from Redis and appends the unanswered ones to rest. It is separate from lead
// so that its closure does not move the variables of a single Get to the heap.
func (c *Cache[K, V]) readBatch(ctx context.Context, ask []*flight[K, V], rest []*attempt[K, V]) (_ []*attempt[K, V], due []K) {
	flights := slices.Clone(ask) // likewise for the slice of a single Get
	answered := c.read(ctx, flights, func(i int, found *store.Lookup) { rest, due = c.useLookup(flights[i], found, rest, due) })
	for _, f := range flights[answered:] {
		rest = append(rest, &attempt[K, V]{flight: f})
	}
	return rest, due
}

// useLookup completes a flight with a lookup, or appends it to rest. It appends the key to due if the
// value needs a refresh.
func (c *Cache[K, V]) useLookup(f *flight[K, V], found *store.Lookup, rest []*attempt[K, V], due []K) ([]*attempt[K, V], []K) {
	if !c.completeFromRead(f, found, true) {
		rest = append(rest, &attempt[K, V]{flight: f, reading: *found})
	} else if f.due {
		due = append(due, f.key)
	}
	return rest, due
}

// continueAsync lets flights that a first look at Redis did not answer go on in a goroutine.
func (c *Cache[K, V]) continueAsync(ctx context.Context, l *loadGroup, rest []*attempt[K, V], loader Loader[K, V]) {
	if len(rest) == 0 {
		return
	}
	if ctx.Err() != nil && !c.client.Local() { // the read may have been canceled, so it is repeated for the other callers
		for _, a := range rest {
			if a.reading.State != store.StateGranted {
				a.reading.State = store.StateUnasked
			}
		}
	}
	left := flightsOf(rest)
	for _, f := range left {
		c.flights.expect(f)
	}
	ctx = c.startGet(ctx, l, rest)
	l.begin(ctx)
	if !c.startAsync(l.ctx, left, func() { c.runFlights(l, rest, loader) }) {
		c.redis.AbandonLeases(ctx, c.granted(rest)) // of those that came with the first look
	}
}

// runFlights takes flights that neither the local tier nor a first look at Redis has answered
// through Redis and the loader.
func (c *Cache[K, V]) runFlights(l *loadGroup, started []*attempt[K, V], loader Loader[K, V]) {
	var unasked, bypassed, wait []*attempt[K, V]
	asked := started[:0]
	for _, a := range started {
		switch {
		case a.why == WhyBypassed, a.why == whyDirect:
			bypassed = append(bypassed, a)
		case a.reading.State == store.StateUnasked:
			unasked = append(unasked, a)
		default:
			asked = append(asked, a)
		}
	}
	rest := append(c.acquireLeases(l.ctx, asked), c.readRedis(l.ctx, unasked)...)
	rest = append(rest, bypassed...)
	toLoad := rest[:0]
	for _, a := range rest {
		if a.reading.State == store.StateLeased && c.policy.LeaseWait != Off && !l.outer.holdsSlot(c.client.limiter) && !c.churn.active(a.hash, c.client.clock.Now()) {
			wait = append(wait, a)
		} else {
			toLoad = append(toLoad, a)
		}
	}
	if len(wait) > 0 {
		c.stats.leaseWaits.Add(uint64(len(wait)))
		c.startAsync(l.ctx, flightsOf(wait), func() { c.awaitOtherProcess(l, wait, loader) })
	}
	if len(toLoad) > 0 {
		c.load(l, toLoad, loader)
	}
}

// acquireLeases completes the flights that Redis has answered, and asks for the leases of those
// that miss, or that should be woken. It returns the flights that have not completed, in the same
// slice, each with what Redis last said of it.
func (c *Cache[K, V]) acquireLeases(ctx context.Context, asked []*attempt[K, V]) (rest []*attempt[K, V]) {
	c.readBeside(ctx, asked)
	rest = asked[:0]
	var toLease []*attempt[K, V]
	var toShare []*store.Lookup
	for _, a := range asked {
		if a.reading.Stale {
			last := a.reading
			a.staleReading = &last
		} else if a.reading.State == store.StateMiss && a.reading.Empty {
			a.staleReading = nil // it was deleted meanwhile
		}
		switch {
		case c.completeIfFound(a):
		case a.reading.State == store.StateMiss:
			if a.waiter.notify == nil { // else it waits, and was counted
				c.stats.misses.Add(1)
			}
			toLease = append(toLease, a)
		case a.reading.State == store.StateGranted: // with the first look
			c.stats.misses.Add(1)
			rest = append(rest, a)
		case a.hedge && a.reading.State == store.StateLeased && c.client.clock.Reading().Known:
			toShare, rest = append(toShare, &a.reading), append(rest, a)
		case c.redis.WantsWaking(a.reading), a.overdue && a.reading.State == store.StateLeased:
			toLease = append(toLease, a)
		default:
			rest = append(rest, a)
		}
	}
	if len(toShare) > 0 {
		c.stats.leaseTimeouts.Add(uint64(c.redis.ShareLeases(ctx, toShare, c.policy.LoadTimeout)))
	}
	// The script cannot check tags or decode, so it may return an entry that is then rejected.
	for round := 1; len(toLease) > 0; round++ {
		wanted := make([]store.WantedLease, len(toLease))
		for i, a := range toLease {
			wanted[i] = store.WantedLease{Key: c.stored(a), Epoch: a.Epoch, Beside: a.beside, Reject: a.reading.Reject, Plain: a.reading.Empty, Reading: &a.reading}
		}
		c.redis.Lease(ctx, store.LeaseToRead, wanted)
		c.resolveTags(ctx, toLease...)
		rejected := toLease[:0]
		for _, a := range toLease {
			switch {
			case c.completeIfFound(a):
			case a.reading.State == store.StateMiss && round < maxLeaseRounds:
				rejected = append(rejected, a)
			default:
				rest = append(rest, a)
			}
		}
		toLease = rejected
	}
	return rest
}

const maxLeaseRounds = 2

// completeIfFound completes a flight if what Redis said of it is an answer; else it notes why the
// loader would be called.
func (c *Cache[K, V]) completeIfFound(a *attempt[K, V]) (completed bool) {
	if c.completeFromRead(a.flight, &a.reading, true) {
		return true
	}
	switch a.reading.State {
	case store.StateGranted:
		a.why = WhyMiss
	case store.StateNewer:
		a.why = WhySchema
	case store.StateWriting:
		a.why = WhyWriting
	case store.StateLeased, store.StateMiss:
		a.why = WhyWait
	default:
		a.why = WhyRedis
	}
	return false
}

// completeFromRead completes a flight and fills the local tier if the lookup found a valid entry.
// An invalid entry turns the lookup into a miss, and an unverifiable one into a Redis failure.
func (c *Cache[K, V]) completeFromRead(flight *flight[K, V], r *store.Lookup, countHit bool) bool {
	if r.State != store.StateFound {
		return false
	}
	f := &r.Frame
	if !flight.need.acceptsOrigin(f.Origin()) {
		*r = store.Lookup{State: store.StateMiss, Reject: store.Digest(r.Raw)}
		return false
	}
	a, verdict, err := c.verify(flight.key, f, &flight.Snapshot)
	switch verdict {
	case validity.Unknown:
		*r = store.Lookup{}
		return false
	case validity.Invalid:
		if err != nil {
			c.stats.decodeErrors.Add(1)
			c.warnCodec("failed to decode a Redis entry; it will be replaced", err)
		} else {
			c.redis.VoidFrames.Add(1)
		}
		*r = store.Lookup{State: store.StateMiss, Reject: store.Digest(r.Raw)}
		return false
	}
	ttl := time.Duration(f.FreshUntil-r.ServerTime.Latest) * time.Microsecond
	a.loaded = r.ServerTime.Local(f.LoadedAt)
	if countHit && c.stats.redisHits.Add(1)%16 == 0 {
		c.recordAge(&a)
	}
	if c.local != nil {
		e := &local.Entry[K, V]{Value: a.value, Negative: f.Kind == store.KindNegative, Loaded: a.loaded, Tags: a.tags, Origin: f.Origin()}
		c.storeLocal(flight, e, r.ServerTime.Now, ttl, c.redisEnd(r), c.cost(flight, e, f))
		// GetCached has no load, and must not claim a refresh that it will not start.
		flight.due = flight.load != nil && refreshDue(e, c.refreshes, flight.hash, c.client.clock)
	}
	c.complete(flight, a, true)
	return true
}
