package simulation

import (
	"crypto/sha256"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// scenario is the complete input of a run. Any subset of its steps is a valid scenario, which makes it easy to
// shrink.
type scenario struct {
	seed   uint64
	config config
	steps  []step // in order of time
}

// cacheName identifies one of the caches that each process opens.
type cacheName string

const (
	rows    cacheName = "rows"    // database rows, with a loader and possibly an index
	fetched cacheName = "fetched" // database rows, read with Fetch; it has no loader
	pages   cacheName = "pages"   // lists built from the cache rows
	tree    cacheName = "tree"    // rows built from their parents in the same cache
	values  cacheName = "values"  // values that exist only in the cache
	index   cacheName = "index"   // the index of rows, which only invalidations name
	other   cacheName = "other"   // receives only invalidations
)

// loaderStyle is how a loader reports missing rows.
type loaderStyle string

const (
	batchLoader  loaderStyle = "batch"  // omits them from the map
	singleLoader loaderStyle = "single" // cache.Single
	strictLoader loaderStyle = "strict" // returns ErrNotFound for the whole batch
)

// replicaUse is when loaders read the lagging replica.
type replicaUse string

const (
	alwaysReplica replicaUse = "always"
	unlessRecent  replicaUse = "unless recently invalidated"
)

// config holds the choices that apply to a whole run. The fields are exported so that they can be printed.
type config struct {
	Processes int
	OpenLocal bool
	Caches    []cacheName
	Keys      int
	Parents   []int // of each key in the cache tree, or noParent

	Heartbeat time.Duration
	MaxLoads  int
	Policy    cache.Policy

	Loader     loaderStyle
	Tags       bool
	Index      bool
	Large      bool // the processes in odd slots store values of several kilobytes
	Versions   bool
	TwoSchemas bool
	// TwoStructures replaces the higher schema of TwoSchemas with another structure of the type.
	TwoStructures bool
	Tracked       bool // the caches pages and tree track their dependencies
	PageOwners    bool // a tracked page also contains a row that it finds with the index
	Replica       replicaUse
	Tenants       bool // the loader of rows looks for a tenant in its context, which some reads have

	Conditional      bool         // Add, Replace and Take are used
	Extends          bool         // so is Extend
	Authoritative    bool         // the cache values has that option
	Access           cache.Access // of an authoritative cache
	WaitsForReplica  bool         // its writes do
	Deadlines        bool         // some values of the caches values and fetched have one
	DeadlineHook     bool         // deadlines come from Hooks.ExpiresAt instead of the calls
	LocalOnly        cacheName    // the cache that has that option
	Lossy            bool         // that cache has instead a codec that changes some values
	LocalBytes       int64        // of each client
	Aliases          bool         // the index has a second key for each email
	Spellings        bool         // each process has its own spelling of a key, which Hooks.Normalize removes
	IndexNegativeTTL time.Duration

	MaxDelay  time.Duration // of a message in one direction, without faults
	MaxQuery  time.Duration // of the database, without faults
	MaxSkew   time.Duration // between the clocks of two servers
	TLS       bool          // the client cannot detect that an idle connection was closed
	Crowded   bool          // the fleet is large and often busy, so messages are merged
	Anonymous bool          // scripts cannot call INFO, so any reconnect looks like a failover
}

const noParent = -1

// The timeouts are the library's defaults.
const (
	readBudget  = 100 * time.Millisecond
	writeBudget = 250 * time.Millisecond
	degradedTTL = 5 * time.Second
)

func (c *config) hasBus() bool             { return c.Heartbeat != cache.Off && !c.OpenLocal }
func (c *config) roundTrip() time.Duration { return 2 * c.MaxDelay }

func (c *config) tracks(name cacheName) bool { return c.Tracked && (name == pages || name == tree) }

// encodedKey returns the end of a Redis key.
func (c *config) encodedKey(key int) string {
	if c.Policy.HashKeys {
		return fmt.Sprintf("hashed:%x", sha256.Sum256([]byte(strconv.Itoa(key))))
	}
	return strconv.Itoa(key)
}

// innerCache returns the cache from which the entries of pages or tree are built.
func innerCache(name cacheName) cacheName {
	if name == pages {
		return rows
	}
	return name
}

// page returns the rows that a page lists. Neighboring pages overlap.
func (c *config) page(key int) []int { return []int{key, (key + 1) % c.Keys} }

// descendants returns a key of the cache tree and all keys that are built from it, parents first.
func (c *config) descendants(key int) []int {
	keys := []int{key}
	for i := 0; i < len(keys); i++ {
		for child, parent := range c.Parents {
			if parent == keys[i] {
				keys = append(keys, child)
			}
		}
	}
	return keys
}

func (c config) String() string { return nonZeroFields(reflect.ValueOf(c)) }

func nonZeroFields(v reflect.Value) string {
	var parts []string
	for field, value := range v.Fields() {
		switch {
		case value.IsZero():
		case value.Kind() == reflect.Struct:
			parts = append(parts, nonZeroFields(value))
		case value.Kind() == reflect.Bool:
			parts = append(parts, field.Name)
		case value.CanInt() && value.Int() == cache.Off, value.CanFloat() && value.Float() == cache.Off:
			parts = append(parts, field.Name+"=Off")
		default:
			parts = append(parts, fmt.Sprintf("%s=%v", field.Name, value))
		}
	}
	return strings.Join(parts, " ")
}

// action is what a step does.
type action string

// Calls of the library.
const (
	get            action = "Get"
	getResult      action = "GetResult"
	getMany        action = "GetMany"
	getCached      action = "GetCached"
	fetch          action = "Fetch"
	lookup         action = "Index.Get"
	set            action = "Set"
	setMany        action = "SetMany"
	add            action = "Add"
	replace        action = "Replace"
	extend         action = "Extend"
	take           action = "Take"
	update         action = "Update"
	invalidate     action = "Invalidate"
	invalidateAll  action = "InvalidateAll"
	invalidateTags action = "InvalidateTags"
	finishTx       action = "finish"
	setMode        action = "SetMode"
)

// Sequences of calls.
const (
	write       action = "write"       // changes a row and invalidates what is built from it
	transaction action = "transaction" // does the same inside InTx
	warm        action = "warm"        // reads rows from the database and passes them to Set, Add or AddMany
	sweep       action = "sweep"       // invalidates many keys of an unrelated cache

	scan           action = "scan"            // reads all rows, without a record in the history
	tenantRead     action = "tenant read"     // reads rows with a tenant in the context, without a record in the history
	forgetfulWrite action = "forgetful write" // changes a row without an invalidation
)

// Faults. Each lasts for step.duration.
const (
	cut          action = "connections reset"
	partition    action = "network drops all packets"
	stall        action = "network delays all packets"
	mute         action = "subscription receives nothing"
	slow         action = "network is slow"
	flaky        action = "network loses replies and delays requests"
	pause        action = "process paused"
	kill         action = "process killed"
	restart      action = "Redis restarts"
	failover     action = "Redis fails over"
	flush        action = "Redis is flushed"
	evict        action = "Redis evicts a key"
	refuse       action = "Redis refuses writes"
	slowQueries  action = "database is slow"
	failingQuery action = "database fails"
)

// readMode is the context of a read.
type readMode string

const (
	ordinary   readMode = ""
	consistent readMode = "Consistent"
	inSession  readMode = "session"
	bypass     readMode = "Bypass"
	inTx       readMode = "InTx"
	nested     readMode = "in a loader"
	underLock  readMode = "under a lock"
	inJob      readMode = "in a job of a transaction"
)

// change is what a write does to its row.
type change string

const (
	put        change = "put"
	softDelete change = "soft-delete" // the row keeps its email, but another row may take it
	remove     change = "delete"
	rollback   change = "rollback"
)

// allProcesses is the process of a fault that affects each of them.
const allProcesses = -1

// everything is the loss of a server that comes back empty.
const everything = time.Duration(1 << 62)

// step is a call, a sequence of calls or a fault. Steps start at fixed times and run concurrently.
type step struct {
	at      time.Duration
	action  action
	process int

	cache     cacheName
	keys      []int
	mode      readMode
	cacheMode cache.Mode    // of setMode
	timeout   time.Duration // of the context, or 0
	heldFor   time.Duration // the age of the lock of underLock
	enclosing *call         // of a nested read: the call that caused the load; nil for a background refresh
	outer     cacheName     // of a nested read

	life         time.Duration // until the deadline of a written value, or 0
	change       change
	email, group int
	via          action // the call with which a write invalidates
	jobProcess   int    // runs the job that a transaction enqueues, if its mode is inSession
	reversed     bool   // a transaction invalidates outer caches first

	duration time.Duration // of a fault, or of the function that Update calls
	loss     time.Duration // the age of the data with which a server comes back
	skew     time.Duration // how far the clock of a new server is ahead of the first one's
	amount   int           // the size of a sweep, the delay of a slow network in percent of readBudget, or the key to evict
}

func (s *step) end() time.Duration { return s.at + s.duration }

func (s *step) isFault() bool {
	return s.affectsNetwork() || s.affectsServer() || s.affectsDatabase() || s.action == pause || s.action == kill
}

func (s *step) affectsNetwork() bool  { return s.is(cut, partition, stall, mute, slow, flaky) }
func (s *step) affectsServer() bool   { return s.is(restart, failover, flush, evict, refuse) }
func (s *step) affectsDatabase() bool { return s.is(slowQueries, failingQuery) }

func (s *step) affects(slot int) bool { return s.process == allProcesses || s.process == slot }

func (s *step) is(actions ...action) bool { return slices.Contains(actions, s.action) }

// describeFault returns the line of a fault in a history.
func (s *step) describeFault() string {
	text := string(s.action)
	if s.duration > 0 {
		text += fmt.Sprintf(" for %v", s.duration.Round(time.Millisecond))
	}
	switch {
	case s.loss == everything:
		text += ", and loses all data"
	case s.loss > 0:
		text += fmt.Sprintf(", and loses the last %v", s.loss.Round(time.Millisecond))
	case s.action == slow:
		text += fmt.Sprintf(", with round trips of %d%% of ReadBudget", s.amount)
	}
	if s.skew != 0 {
		text += fmt.Sprintf(", with a clock that is %v ahead", s.skew)
	}
	return text
}
