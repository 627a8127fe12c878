package suite

import (
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

const AuditDelay = 10 * time.Second // the default

type Article struct {
	Title string
	Views int
}

var Draft, Edited = Article{Title: "secret draft"}, Article{Title: "secret edit"}

// Newsroom is a table of articles in fake time. Row 1 is draft.
type Newsroom struct {
	*cachetest.Source[int, Article]
	T      *testing.T
	Redis  *cachetest.Redis // nil for OpenLocal
	Log    redistest.Log
	Config cache.Config
	Policy cache.Policy
	Hooks  cache.Hooks[int, Article]
	Loader cache.Loader[int, Article]
}

type Articles = cache.Cache[int, Article]

func InNewsroom(t *testing.T, test func(*testing.T, *Newsroom)) {
	synctest.Test(t, func(t *testing.T) {
		n := &Newsroom{Source: cachetest.NewSource(map[int]Article{1: Draft}), T: t, Redis: cachetest.NewRedis(t), Policy: cache.Policy{TTL: time.Hour, AuditRate: 1}}
		n.Loader, n.Config.Logger = n.Load, slog.New(slog.NewTextHandler(&n.Log, nil))
		test(t, n)
	})
}

// Open starts an instance.
func (n *Newsroom) Open() *Articles {
	var client *cache.Client
	var err error
	if n.Redis != nil {
		client = n.Redis.Open(n.Config)
	} else {
		client, err = cache.OpenLocal(n.Config)
		MustDo(n.T, err)
		n.T.Cleanup(func() { MustDo(n.T, client.Close()) })
	}
	c, err := cache.New(client, "article", n.Loader, n.Policy, n.Hooks)
	MustDo(n.T, err)
	return c
}

// Read reads row 1, which is the zero value if it is missing, and lets the background work run.
func (n *Newsroom) Read(c *Articles, want Article) {
	n.T.Helper()
	if got, err := c.Get(n.T.Context(), 1); got != want || err != nil && !errors.Is(err, cache.ErrNotFound) {
		n.T.Fatalf("got %v, %v, want %v", got, err, want)
	}
	time.Sleep(time.Millisecond)
}

// Suspect returns an instance that has just found its entry to differ.
func (n *Newsroom) Suspect() *Articles {
	c := n.Open()
	n.Read(c, Draft)
	n.Put(1, Edited)
	n.Read(c, Draft)
	return c
}

type AuditCounts struct{ Matches, Mismatches, Inconclusive, Skipped uint64 }

// WantAudits checks the counters once all audits have ended.
func WantAudits(t *testing.T, c cache.Untyped, want AuditCounts) {
	t.Helper()
	time.Sleep(AuditDelay + time.Second)
	s := c.Stats()
	if got := (AuditCounts{s.AuditMatches, s.AuditMismatches, s.AuditsInconclusive, s.AuditsSkipped}); got != want {
		t.Errorf("audits: %+v, want %+v", got, want)
	}
}
