package tables

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// reportFor is how long Check reports a problem after it last occurred, and how often that is logged.
const reportFor = 10 * time.Minute

// Consequences that several findings share.
const (
	queriesDatabase = "such calls query the database"
	nothingCached   = "every call queries the database"
)

// problems holds the latest finding of each topic. The topics follow from the declarations, which bounds their number.
type problems struct {
	log *slog.Logger

	mu     sync.Mutex
	latest map[topic]problem // guarded by mu
}

type topic struct{ subject, kind string }

type problem struct {
	cache.Finding
	at, logged time.Time
}

func (p *problems) report(about topic, what, why, do string) {
	finding := cache.Finding{Severity: cache.SeverityWarning, What: what, Why: why, Do: do}
	now := time.Now()
	p.mu.Lock()
	logged := p.latest[about].logged
	logs := now.Sub(logged) >= reportFor
	if logs {
		logged = now
	}
	p.latest[about] = problem{Finding: finding, at: now, logged: logged}
	p.mu.Unlock()
	if logs {
		p.log.Warn("nearside: " + finding.String())
	}
}

// withdraw ends the finding of a topic, but keeps the limit of its log messages.
func (p *problems) withdraw(about topic) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if latest, known := p.latest[about]; known {
		p.latest[about] = problem{logged: latest.logged}
	}
}

func (p *problems) recent() (found []cache.Finding) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, latest := range p.latest {
		if time.Since(latest.at) < reportFor {
			found = append(found, latest.Finding)
		}
	}
	slices.SortFunc(found, func(a, b cache.Finding) int { return strings.Compare(a.What, b.What) })
	return found
}

// report records a problem of the function, whose name precedes what.
func (f *function) report(kind, what, why, do string) {
	f.set.problems.report(topic{f.name, kind}, fmt.Sprintf("the function %q %s", f.name, what), why, do)
}

// refuse records why a result was not cached.
func (f *function) refuse(cause, do string) {
	f.set.problems.report(topic{f.name, do}, fmt.Sprintf("a result of the function %q is not cached, because %s", f.name, cause), queriesDatabase, do)
}

// warnOnce logs each message once.
func (s *Set) warnOnce(message string) {
	const most = 100
	s.mu.Lock()
	first := !s.warned[message] && len(s.warned) < most
	if first {
		s.warned[message] = true
	}
	s.mu.Unlock()
	if first {
		s.log.Warn("nearside: " + message)
	}
}

// check returns the findings for cache.Client.Check.
func (s *Set) check(context.Context) (found []cache.Finding) {
	warn := func(what, why, do string) {
		found = append(found, cache.Finding{Severity: cache.SeverityWarning, What: what, Why: why, Do: do})
	}
	if t := s.trust.Load(); t != nil {
		if err := t.lastingProblem(); err != nil {
			why := nothingCached
			if t.hearsRedis() && t.cannotWait() {
				why += ", and each request that writes here interrupts the caching of the instances whose feed works"
			}
			warn(fmt.Sprint("wrapped functions are not cached, because ", err), why, "resolve the findings about Redis and the feed, also those of the other instances")
		}
		if t.interruptions.lasting() {
			found = append(found, interruptedFinding)
		}
		s.reportKeyTypes()
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.started && len(s.functions) > 0 {
		warn("the set of wrapped functions has not been started", nothingCached, "call Set.Start, and check its error")
	}
	for _, err := range s.errs {
		warn(err.Error(), nothingCached, "correct the call of Wrap")
	}
	return append(found, s.problems.recent()...)
}
