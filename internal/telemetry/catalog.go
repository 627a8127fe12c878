package telemetry

// Kind is the type of an instrument.
type Kind string

// The kinds.
const (
	Counter       Kind = "counter"         // read from existing statistics at collection time
	UpDownCounter Kind = "up-down counter" // like a gauge, but its series can be added
	Gauge         Kind = "gauge"           // read at collection time
	Histogram     Kind = "histogram"       // recorded once for each load, lock or round trip, and never for a local hit
)

// Instrument is a metric that the packages export.
type Instrument struct {
	Name       string
	Kind       Kind
	Unit       string
	About      string
	Attributes []string // all have low cardinality
}

// The attributes. They follow OpenTelemetry's semantic conventions where those define one.
const (
	Instance    = "nearside.instance" // Providers.Name, on all series if it is set
	CacheName   = "nearside.cache.name"
	Outcome     = "nearside.outcome"
	Why         = "nearside.why"
	Cause       = "nearside.cause"
	LimiterName = "nearside.limiter.name"
	Source      = "nearside.source"
	Tier        = "nearside.tier"
	Stale       = "nearside.stale"
	Mode        = "nearside.mode"
	Keys        = "nearside.keys"
	Fence       = "nearside.fence"
	ErrorType   = "error.type"
	FeedName    = "nearside.feed.name"
	PoolName    = "db.client.connection.pool.name"
	PoolState   = "db.client.connection.state"
)

// The names of the instruments.
const (
	Requests         = "nearside.cache.requests"
	Loads            = "nearside.cache.loads"
	LoadTime         = "nearside.cache.load.duration"
	Refreshes        = "nearside.cache.refreshes"
	Audits           = "nearside.cache.audits"
	CacheMode        = "nearside.cache.mode"
	Degraded         = "nearside.cache.degraded"
	StaleAnswers     = "nearside.cache.stale"
	Age              = "nearside.cache.age"
	Fills            = "nearside.cache.fills"
	Dropped          = "nearside.cache.local.dropped"
	LocalSize        = "nearside.cache.local.size"
	Unreadable       = "nearside.cache.unreadable"
	Invalidations    = "nearside.cache.invalidations"
	Unconfirmed      = "nearside.cache.unconfirmed_deletes"
	Pending          = "nearside.cache.pending_deletes"
	Bypassed         = "nearside.cache.bypassed"
	Unpublished      = "nearside.cache.unpublished"
	Replayed         = "nearside.cache.replayed"
	ReplayOverflows  = "nearside.cache.replay.overflows"
	TagInvalidations = "nearside.tags.invalidations"
	TagsPending      = "nearside.tags.pending"
	LoadsNow         = "nearside.loads.running"
	LoadsWaiting     = "nearside.loads.waiting"
	LoadsShed        = "nearside.loads.shed"
	RedisTime        = "nearside.redis.trip.duration"
	RedisKeys        = "nearside.redis.trip.commands"
	RedisErrors      = "nearside.redis.errors"
	OpenBreakers     = "nearside.redis.open_breakers"
	RedisStuck       = "nearside.redis.stuck_calls"
	BusLive          = "nearside.bus.live"
	BusGaps          = "nearside.bus.gaps"
	BusLag           = "nearside.bus.lag"
	BusReceived      = "nearside.bus.received"
	FeedActive       = "nearside.feed.active"
	FeedLag          = "nearside.feed.lag"
	FeedHeld         = "nearside.feed.held"
	FeedRows         = "nearside.feed.rows"
	FeedWhole        = "nearside.feed.invalidated_all"
	LockTries        = "nearside.lock.tries"
	LockLost         = "nearside.lock.lost"
	LocksHeld        = "nearside.lock.held"
	LockWaiting      = "nearside.lock.waiting"
	LockWait         = "nearside.lock.wait.duration"
	LockHold         = "nearside.lock.hold.duration"
	Decisions        = "nearside.limit.decisions"
	ShadowDecisions  = "nearside.limit.shadow_decisions"
	LimitErrors      = "nearside.limit.errors"
	PoolCount        = "db.client.connection.count"
	PoolMax          = "db.client.connection.max"
	PoolTimeouts     = "db.client.connection.timeouts"
	PoolTaken        = "nearside.redis.pool.taken"
	PoolStale        = "nearside.redis.pool.stale"
)

// Instruments lists the instruments of all packages.
var Instruments = []Instrument{
	{Requests, Counter, "{key}", "Keys requested, by source: local, redis, miss (loaded) or joined (shared another caller's load). In shadow mode, the source that would have answered.", []string{CacheName, Outcome}},
	{Loads, Counter, "{key}", "Keys requested from the loader: ok or failed. Refreshes and audits are included.", []string{CacheName, Outcome}},
	{Refreshes, Counter, "{key}", "Keys that were reloaded in the background before they expired.", []string{CacheName}},
	{Audits, Counter, "{key}", "Hits that were sampled for comparison with the source: match, mismatch (confirmed), inconclusive or skipped.", []string{CacheName, Outcome}},
	{CacheMode, Gauge, "{cache}", "1 for the current mode of the cache (on, shadow or off), and 0 for the others.", []string{CacheName, Mode}},
	{Degraded, Counter, "{key}", "Keys loaded without Redis because it failed, is full or has a pending delete.", []string{CacheName}},
	{LoadTime, Histogram, "s", "Duration of loader calls.", []string{CacheName, ErrorType}},
	{StaleAnswers, Counter, "{key}", "Expired values served because a load failed or was slow, by reason. Later local hits are not counted.", []string{CacheName, Why}},
	{Age, Histogram, "s", "Age of values served from Redis (a sample of one in sixteen) and of values served stale (all).", []string{CacheName, Stale}},
	{Fills, Counter, "{key}", "Writes of loaded values to Redis: kept, refused (invalidated during the load), failed, too_large, old_version or untrackable (its dependencies could not be recorded).", []string{CacheName, Outcome}},
	{Dropped, Counter, "{key}", "Values not stored in the local tier because they were invalidated or not admitted.", []string{CacheName, Cause}},
	{LocalSize, Gauge, "By", "Estimated memory used by the local tier; compare with Policy.LocalBytes.", []string{CacheName}},
	{Unreadable, Counter, "{key}", "Unusable Redis entries, by reason: broken, foreign, other_type, newer_release, void (invalidated), dependency (an entry that it was built from has changed or is gone) or codec.", []string{CacheName, Cause}},
	{Invalidations, Counter, "{key}", "Invalidated keys: by this process (local) or by others (remote).", []string{CacheName, Source}},
	{Unconfirmed, Counter, "{key}", "Deletes that Redis did not confirm on the first attempt. They are retried.", []string{CacheName}},
	{Pending, Gauge, "{key}", "Deletes awaiting retry. This process bypasses Redis for these keys; other processes may serve stale values.", []string{CacheName}},
	{Bypassed, Gauge, "{cache}", "1 while the whole cache bypasses Redis because an InvalidateAll is unconfirmed, otherwise 0.", []string{CacheName}},
	{Replayed, Counter, "{key}", "Keys of any process that were due to be deleted again after a failover.", []string{CacheName}},
	{ReplayOverflows, Counter, "{failover}", "Failovers that may have lost more changes than the process remembers.", []string{CacheName}},
	{Unpublished, Counter, "{message}", "Invalidations that could not be published. Other processes serve stale values for up to LocalTTL.", []string{CacheName}},
	{TagInvalidations, Counter, "{tag}", "Invalidated tags: by this process (local) or by others (remote).", []string{Source}},
	{TagsPending, Gauge, "{tag}", "Tag invalidations awaiting retry. Other processes may serve stale values with these tags.", nil},
	{LoadsNow, Gauge, "{load}", "Running loads, limited by Config.MaxLoads.", nil},
	{LoadsWaiting, Gauge, "{load}", "Loads waiting for a slot.", nil},
	{LoadsShed, Counter, "{load}", "Loads rejected with ErrOverloaded.", nil},
	{RedisTime, Histogram, "s", "Duration of round trips to Redis.", []string{ErrorType}},
	{RedisKeys, Histogram, "{command}", "Keys and commands per round trip.", nil},
	{RedisErrors, Counter, "{error}", "Redis errors by kind. A missing key is not an error.", []string{ErrorType}},
	{OpenBreakers, Gauge, "{node}", "Redis nodes with an open circuit breaker.", nil},
	{RedisStuck, Gauge, "{call}", "Redis calls still blocked in the client after their timeout.", nil},
	{BusLive, Gauge, "{bus}", "1 while this process is receiving invalidations, otherwise 0.", nil},
	{BusGaps, Counter, "{gap}", "Gaps in which invalidations may have been missed. Each gap clears the local tiers.", []string{Cause}},
	{BusLag, Gauge, "s", "Round-trip latency of the last pub/sub heartbeat.", nil},
	{BusReceived, Counter, "{message}", "Messages received from other processes.", nil},
	{FeedActive, Gauge, "{feed}", "1 while this process consumes the change feed, otherwise 0. Most feeds have one active consumer.", []string{FeedName}},
	{FeedLag, Gauge, "s", "Age of the oldest change that the feed has not invalidated yet.", []string{FeedName}},
	{FeedHeld, Gauge, "By", "Data that the source retains for the feed, such as PostgreSQL WAL.", []string{FeedName}},
	{FeedRows, Counter, "{row}", "Changed rows that the feed has invalidated in this process.", []string{FeedName}},
	{FeedWhole, Counter, "{cache}", "Whole-cache invalidations by a feed because the changed keys were unknown or too many.", []string{FeedName}},
	{LockTries, Counter, "{try}", "Lock attempts, by outcome: acquired, busy, unavailable or unknown.", []string{Outcome}},
	{LockLost, Counter, "{lock}", "Locks lost while held, by reason: expired, taken or missing.", []string{Cause}},
	{LocksHeld, Gauge, "{lock}", "Locks currently held.", nil},
	{LockWaiting, Gauge, "{call}", "Calls waiting for a lock.", nil},
	{LockWait, Histogram, "s", "Time to acquire a lock.", nil},
	{LockHold, Histogram, "s", "Time that locks were held.", nil},
	{Decisions, Counter, "{call}", "Rate limit decisions (allowed or refused), by source: redis, memory (cached denial), shadow (no enforced limit) or a fallback policy (open, closed, local).", []string{LimiterName, Outcome, Source}},
	{ShadowDecisions, Counter, "{call}", "Allowed requests with shadow limits, by what those would have decided: allowed, refused or undecided (Redis failed).", []string{LimiterName, Outcome}},
	{LimitErrors, Counter, "{error}", "Decisions made by the fallback policy, by kind of Redis error.", []string{LimiterName, ErrorType}},
	{PoolCount, UpDownCounter, "{connection}", "Redis pool connections, idle or used.", []string{PoolName, PoolState}},
	{PoolMax, UpDownCounter, "{connection}", "Maximum pool size.", []string{PoolName}},
	{PoolTimeouts, Counter, "{timeout}", "Timeouts while waiting for a pool connection.", []string{PoolName}},
	{PoolTaken, Counter, "{connection}", "Connections taken from the pool: free (an idle one) or new.", []string{PoolName, Outcome}},
	{PoolStale, Counter, "{connection}", "Connections removed because they were broken or old.", []string{PoolName}},
}

// Find returns the named instrument.
func Find(name string) Instrument {
	for _, i := range Instruments {
		if i.Name == name {
			return i
		}
	}
	panic("telemetry: no instrument " + name) // a programming error that any test of the package detects
}
