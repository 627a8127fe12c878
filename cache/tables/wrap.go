package tables

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/internal/engine"
	"github.com/go-nearside/nearside/cache/internal/wrapped"
	"github.com/go-nearside/nearside/internal/deepcopy"
	"github.com/go-nearside/nearside/internal/hook"
	"github.com/go-nearside/nearside/internal/option"
)

// Wrap returns a function of the same type as fn that caches its results. The name identifies it in metrics and in Redis.
// The options include a [Dependency] for each table that it reads.
//
// fn takes an optional context.Context and any arguments, and returns one or more values and an error. Arguments are compared by
// value, also behind pointers, and fn must not modify them. A database handle needs a [CacheKey], and so does a value in the context
// that affects the result, or else such calls are not cached. A result with functions, channels, locks or errors, such as a protobuf
// message, needs a [Copy].
//
// Only readers get cached results: the requests that [Set.Middleware] passes as such, [Set.Read], and a loader that tracks
// dependencies and passes its context. For them, the wrapped function adds one error, cache.ErrOverloaded, when more calls reach
// the database than cache.Config.MaxLoads allows. It calls fn directly for any other caller, and also:
//
//   - under cache.Bypass and cache.InTx, or if a [CacheKey] returns false;
//   - within another wrapped function, whose result then depends on the rows of both.
//
// A few hits are compared with the database. A function whose dependencies do not cover its results is reported by Check, and no
// longer cached; see [AuditRate].
//
// If the arguments are invalid, Wrap returns fn, and [Set.Start] returns the error.
func Wrap[F any](s *Set, name string, fn F, options ...Option) F {
	original := reflect.ValueOf(fn)
	f := s.add(name, original, options)
	if f == nil || s.off {
		return fn
	}
	return reflect.MakeFunc(original.Type(), f.invoke).Interface().(F)
}

// function is a wrapped function.
type function struct {
	signature
	settings   // with bound dependencies
	set        *Set
	name       string
	original   reflect.Value
	rules      []*rule                       // one for each dependency
	tableRules []*rule                       // the same for the whole table; nil unless the dependency is a Key or Field
	known      *knownArguments               // apart, so that its cleanups do not keep the function alive
	lends      atomic.Bool                   // a load uses the arguments and the context values of its caller, who waits for it
	ignored    atomic.Pointer[ignoredFields] // each is immutable
	unnamed    atomic.Bool                   // no field is named like one of the ignored columns
	cache      *cache.Cache[call, deepcopy.Source]
	engine     *engine.Engine
	audits     audits
}

// loadTimeout frees the callers that share a query that hangs. Each then makes its own.
const loadTimeout = time.Minute

// add registers a function, or records the error and returns nil.
func (s *Set) add(name string, original reflect.Value, options []Option) *function {
	s.mu.Lock()
	late := s.started || s.closed
	f, err := s.addLocked(name, original, options)
	if err != nil {
		err = fmt.Errorf("wrap %s: %w", option.Quote(name), err)
		s.errs = append(s.errs, err)
	}
	s.mu.Unlock()
	if err != nil && late {
		s.log.Error("nearside: a function is not cached", "error", err)
	}
	return f
}

func (s *Set) addLocked(name string, original reflect.Value, options []Option) (_ *function, err error) {
	if s.started || s.closed {
		return nil, option.Refuse("the call", "too late", "call Wrap before Set.Start")
	}
	f := &function{set: s, name: name, original: original, known: new(knownArguments), settings: settings{ttl: defaultTTL}}
	f.ignored.Store(&ignoredFields{})
	f.audits.f = f
	if slices.Contains(options, nil) {
		return nil, option.Refuse("an option", "nil", "must be a Dependency, or the result of TTL, Shared, AllowStale, AuditRate, CacheKey or Copy")
	}
	for _, o := range options {
		o.apply(&f.settings)
	}
	f.signature, err = signatureOf(original, f.settings)
	if err != nil {
		return nil, err
	}
	f.lends.Store(len(f.keyFuncs) > 0)
	f.dependencies, err = f.bindAll(f.dependencies)
	if err != nil {
		return nil, err
	}
	for _, d := range f.dependencies {
		f.rules = append(f.rules, newRule(s, d))
		f.tableRules = append(f.tableRules, newTableRule(s, d))
		f.ignore(d.ignore)
	}
	if err := f.openCache(); err != nil {
		return nil, err
	}

	s.shareRulesLocked(f.rules)
	s.shareRulesLocked(f.tableRules)
	s.census.cover(f.ttl)
	s.functions = append(s.functions, f)
	s.closers = append(s.closers, f.cache.Close)
	return f, nil
}

// shareRulesLocked replaces each rule that the set already has, and adds the others.
func (s *Set) shareRulesLocked(rules []*rule) {
	for i, r := range rules {
		if r == nil {
			continue
		}
		known := slices.IndexFunc(s.rules, func(other *rule) bool { return other.prefix == r.prefix })
		if known >= 0 {
			rules[i] = s.rules[known]
		} else {
			s.rules = append(s.rules, r)
		}
	}
}

func (f *function) openCache() (err error) {
	hooks := cache.Hooks[call, deepcopy.Source]{Tags: f.tagsOfEntry, Equal: f.equalEntries, Clone: cache.Share[deepcopy.Source]} // resultsOf makes the copies
	var shape string
	if f.shared {
		hooks.Codec, shape, err = f.sharedFormat()
	}
	if err != nil {
		return err
	}
	hooks.Key = func(dst []byte, c call) ([]byte, error) { return c.append(append(dst, shape...)), nil }
	policy := cache.Policy{TTL: f.ttl, LocalOnly: !f.shared, HashKeys: true, NegativeTTL: cache.Off, LoadTimeout: loadTimeout, AuditDelay: auditDelay}
	if f.ttl >= minAuditedTTL {
		policy.AuditRate = defaultAuditRate
	}
	policy.AuditRate = cmp.Or(f.auditRate, policy.AuditRate)
	f.audits.schedule.start(policy.AuditRate)
	if f.set.budget != nil {
		policy.LocalBytes = defaultLocalBytes
	}
	f.cache, err = cache.New(f.set.client, f.name, cache.Single(f.reload), policy, hooks)
	if err != nil {
		return err
	}

	hook.Of(f.cache).NoteSource()
	f.engine = wrapped.EngineOf(f.cache)
	f.engine.Values.Cost = f.costOfRow // unlike Hooks.Cost, it gets the key
	f.engine.FollowsFeed.Store(true)
	f.engine.Auditor.SetDelegate(&f.audits)
	if f.set.budget != nil {
		f.engine.Tiers.Local.Share(f.set.budget)
	}
	return nil
}
