package feed

import (
	"context"
	"fmt"
	"sync"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/cachehook"
	"github.com/go-nearside/nearside/internal/hook"
)

// suspension switches off the targets in clients without Redis, which the invalidations of other processes cannot reach.
type suspension struct {
	mu     sync.Mutex
	resume []func() // one for each such client while it is suspended; guarded by mu
}

func (s *suspension) active() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.resume) > 0
}

// Suspend records that another process consumes changes that this one does not receive. Until [Sink.Resume], the targets
// in clients from cache.OpenLocal serve nothing, and Check reports why. Clients with Redis are not affected.
func (s *Sink) Suspend() {
	f := s.feed
	f.suspension.mu.Lock()
	defer f.suspension.mu.Unlock()
	if len(f.suspension.resume) > 0 {
		return
	}
	for client := range f.clients {
		if client.Local() {
			caches, tagged := f.targetsIn(client, func(*rule) bool { return true })
			f.suspension.resume = append(f.suspension.resume, hook.Of(client).Suspend(caches, tagged))
		}
	}
	f.invalidateLocal() // ends the entries that were built from the targets
}

// Resume records that this process receives all changes from now on.
func (s *Sink) Resume() {
	f := s.feed
	f.suspension.mu.Lock()
	defer f.suspension.mu.Unlock()
	if len(f.suspension.resume) == 0 {
		return
	}
	f.invalidateLocal() // writes still store their values in a suspended cache
	for _, resume := range f.suspension.resume {
		resume()
	}
	f.suspension.resume = nil
}

// targetsIn returns the caches of a client that have a matching rule, and whether its tags have one.
func (f *Feed) targetsIn(client *cache.Client, matches func(*rule) bool) (caches []cachehook.Cache, tagged bool) {
	for _, rules := range f.rules {
		for _, r := range rules {
			switch {
			case r.client != client, !matches(r):
			case r.to.cache == nil:
				tagged = true
			default:
				caches = append(caches, r.cache)
			}
		}
	}
	return caches, tagged
}

// invalidateLocal invalidates all targets in clients without Redis.
func (f *Feed) invalidateLocal() {
	batch := (&Sink{f}).Batch()
	for _, rules := range f.rules {
		for i := range rules {
			if rules[i].client.Local() {
				batch.of(rules[i]).addAll()
			}
		}
	}
	_, _ = batch.Try(context.Background(), false) // it fails only for a closed cache, which serves nothing
}

func (f *Feed) suspensionFinding() cache.Finding {
	return cache.Finding{
		Severity: cache.SeverityWarning,
		What:     fmt.Sprintf("another process reads the feed %s, and its invalidations cannot reach a client without Redis", f.config.Name),
		Why:      "the caches of this feed serve nothing here, so every read calls the loader",
		Do:       "use cache.Open with Redis, or give each process a feed with its own slot, name or group",
	}
}
