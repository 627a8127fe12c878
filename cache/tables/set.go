package tables

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/internal/caller"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/internal/errlist"
	"github.com/go-nearside/nearside/internal/hook"
	"github.com/go-nearside/nearside/internal/option"
	"github.com/go-nearside/nearside/invalidation/feed"
)

// Set holds the wrapped functions of a service. Create it with [Open] or [New], call [Wrap] for each function, and then
// [Set.Start]. It is safe for concurrent use.
type Set struct {
	client *cache.Client
	log    *slog.Logger
	off    bool
	budget *local.Budget // nil if Config.LocalBytes applies

	declarations *cache.Cache[string, struct{}] // set before trust; see tracked.go

	problems problems
	census   tagCensus

	trust atomic.Pointer[trust] // nil unless the set is caching
	work  sync.WaitGroup

	mu        sync.Mutex
	started   bool            // guarded by mu
	closed    bool            // guarded by mu
	functions []*function     // guarded by mu
	rules     []*rule         // distinct; guarded by mu
	errs      []error         // of invalid calls of Wrap; guarded by mu
	warned    map[string]bool // guarded by mu
	stop      func()          // ends work; guarded by mu
	closers   []func() error  // in the order of their creation; guarded by mu
}

// defaultLocalBytes keeps the memory of a set from growing with the number of its functions.
const defaultLocalBytes = 256 << 20

// Open returns a set with its own connections to the Redis at a URL such as "redis://localhost:6379". It does not wait for
// Redis. Config.LocalBytes defaults to 256 MiB.
//
// An empty URL turns caching off: [Wrap] returns the original function, and [Set.Start] does not run the feed. It still
// reports invalid calls of Wrap, but not unknown tables and columns.
func Open(redisURL string, config cache.Config) (*Set, error) {
	config.LocalBytes = cmp.Or(config.LocalBytes, defaultLocalBytes)
	client, closers, err := openClient(redisURL, config)
	if err != nil {
		return nil, fmt.Errorf("tables: %w", err)
	}
	s, err := newSet(client, closers)
	if err != nil {
		return nil, errors.Join(err, closeAll(closers))
	}
	s.off = redisURL == ""
	return s, nil
}

func openClient(redisURL string, config cache.Config) (_ *cache.Client, closers []func() error, err error) {
	if redisURL == "" {
		client, err := cache.OpenLocal(config)
		if err != nil {
			return nil, nil, err
		}
		return client, []func() error{client.Close}, nil
	}

	options, err := redis.ParseURL(redisURL)
	if err != nil { // its text may quote a part of the password
		return nil, nil, option.Refuse("the Redis URL", "invalid", "must be valid for redis.ParseURL, such as redis://user:password@host:6379/0 with special characters "+
			"percent-encoded, or empty to turn caching off")
	}
	rdb := redis.NewClient(options)
	client, err := cache.Open(rdb, config)
	if err != nil {
		return nil, nil, errors.Join(err, rdb.Close())
	}
	return client, []func() error{rdb.Close, client.Close}, nil
}

// New returns a set in an existing client, as is needed for Sentinel or Cluster. A client can have one set. Close the set
// before the client. Unless the client has Config.LocalBytes, the results of the set share 256 MiB.
func New(client *cache.Client) (*Set, error) {
	s, err := newSet(client, nil)
	if err == nil && client.Config().LocalBytes == cache.Off {
		s.budget = local.NewBudget(defaultLocalBytes)
	}
	return s, err
}

func newSet(client *cache.Client, closers []func() error) (*Set, error) {
	if client == nil {
		return nil, fmt.Errorf("tables: %w", option.Refuse("the client", "nil", "must be a client returned by cache.Open or cache.OpenLocal"))
	}
	if client.Bus() == nil && !client.Local() {
		return nil, fmt.Errorf("tables: %w", option.Refuse("Config.Heartbeat", "Off", "wrapped functions need the invalidation bus"))
	}
	s := &Set{client: client, log: client.Config().Logger, warned: map[string]bool{}, stop: func() {}}
	s.problems = problems{log: s.log, latest: map[topic]problem{}}
	caller.Enable()
	s.census = tagCensus{found: make(chan string, 1), seen: map[uint64]tagSighting{}}
	removeCheck := client.AddCheck(s.check)
	s.closers = append(closers, func() error {
		removeCheck()
		return nil
	})
	return s, nil
}

// Client returns the client that has a cache for each wrapped function. Use it for [cache.Client.Check], package inspect
// and cachetest.Verify.
func (s *Set) Client() *cache.Client { return s.client }

// Start adds the declarations to a feed, and runs that until Close. Until then, wrapped functions call the originals. With a
// nil feed, writers must call [Set.Changed].
//
// It returns the errors of all calls of [Wrap], and those of the feed's setup, such as an unknown table or column. Call it
// after your migrations. It waits until caching has begun, which takes about two seconds and at most ten. An outage of
// Redis or the database is not an error: caching begins when it ends. ctx limits only the wait.
func (s *Set) Start(ctx context.Context, f *feed.Feed) error {
	t, err := s.launch(f)
	switch {
	case t != nil:
		err = t.awaitFirst(ctx)
		s.reportKeyTypes()
	case err == nil:
		s.log.Info("nearside: wrapped functions are not cached, because the Redis URL is empty; drop the feed's replication slot if there is one")
	}
	if err != nil {
		return fmt.Errorf("tables: start: %w", err)
	}
	return nil
}

// launch starts the goroutines, unless caching is off.
func (s *Set) launch(f *feed.Feed) (t *trust, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.closed:
		return nil, cache.ErrClosed
	case s.started:
		return nil, errors.New("already started")
	case len(s.errs) > 0:
		return nil, errlist.Join(s.errs...)
	case f != nil && f.Stats().Current: // otherwise Run fails before anything is cached
		return nil, errors.New("the feed is already running; let Start run it")
	case s.off:
		s.started = true
		return nil, nil
	}
	t, err = newTrust(s.client, f)
	if err != nil {
		return nil, err
	}
	if err := s.openDeclarationsLocked(); err != nil {
		return nil, errors.Join(err, t.close())
	}
	s.started = true
	s.closers = append(s.closers, t.close)

	ctx, stop := context.WithCancel(context.Background())
	s.stop = func() {
		t.end(cache.ErrClosed)
		stop()
	}
	if f != nil {
		s.runFeedLocked(ctx, t)
	}
	s.work.Go(func() { t.monitor(ctx) })
	if bus := s.client.Bus(); bus != nil {
		s.work.Go(func() { s.shareBusyTables(ctx, bus) })
	}
	s.trust.Store(t)
	return t, nil
}

func (s *Set) runFeedLocked(ctx context.Context, t *trust) {
	for _, r := range s.rules {
		feed.TagsWith(t.feed, r.table, s.client, r.tagsOfRow, r.options())
		hook.Of(t.feed).Declare(r.table, r)
	}
	s.work.Go(func() {
		if err := t.feed.Run(ctx); err != nil {
			s.log.Error("nearside: the feed has stopped, so wrapped functions call the originals; fix the cause and restart", "error", err)
			t.end(err)
		}
	})
}

// Close stops the feed and frees the cached values. Wrapped functions then call the originals. Shut the HTTP server down
// first, because later writes do not wait for the feed.
func (s *Set) Close() error {
	s.mu.Lock()
	s.closed = true
	s.trust.Store(nil)
	s.stop()
	closers := s.closers
	s.closers = nil
	s.mu.Unlock()

	s.work.Wait()
	return closeAll(closers)
}

func closeAll(closers []func() error) (err error) {
	for _, closer := range slices.Backward(closers) {
		err = errlist.Join(err, closer())
	}
	return err
}
