package cache_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

const auditDelay = 10 * time.Second // the default

type article struct {
	Title string
	Views int
}

var draft, edited = article{Title: "secret draft"}, article{Title: "secret edit"}

// newsroom is a table of articles in fake time. Row 1 is draft.
type newsroom struct {
	*cachetest.Source[int, article]
	t      *testing.T
	redis  *cachetest.Redis // nil for OpenLocal
	log    redistest.Log
	config cache.Config
	policy cache.Policy
	hooks  cache.Hooks[int, article]
	loader cache.Loader[int, article]
}

type articles = cache.Cache[int, article]

func inNewsroom(t *testing.T, test func(*testing.T, *newsroom)) {
	synctest.Test(t, func(t *testing.T) {
		n := &newsroom{Source: cachetest.NewSource(map[int]article{1: draft}), t: t, redis: cachetest.NewRedis(t), policy: cache.Policy{TTL: time.Hour, AuditRate: 1}}
		n.loader, n.config.Logger = n.Load, slog.New(slog.NewTextHandler(&n.log, nil))
		test(t, n)
	})
}

// open starts an instance.
func (n *newsroom) open() *articles {
	var client *cache.Client
	var err error
	if n.redis != nil {
		client = n.redis.Open(n.config)
	} else {
		client, err = cache.OpenLocal(n.config)
		mustDo(n.t, err)
		n.t.Cleanup(func() { mustDo(n.t, client.Close()) })
	}
	c, err := cache.New(client, "article", n.loader, n.policy, n.hooks)
	mustDo(n.t, err)
	return c
}

// read reads row 1, which is the zero value if it is missing, and lets the background work run.
func (n *newsroom) read(c *articles, want article) {
	n.t.Helper()
	if got, err := c.Get(n.t.Context(), 1); got != want || err != nil && !errors.Is(err, cache.ErrNotFound) {
		n.t.Fatalf("got %v, %v, want %v", got, err, want)
	}
	time.Sleep(time.Millisecond)
}

// suspect returns an instance that has just found its entry to differ.
func (n *newsroom) suspect() *articles {
	c := n.open()
	n.read(c, draft)
	n.Put(1, edited)
	n.read(c, draft)
	return c
}

type auditCounts struct{ matches, mismatches, inconclusive, skipped uint64 }

// wantAudits checks the counters once all audits have ended.
func wantAudits(t *testing.T, c cache.Untyped, want auditCounts) {
	t.Helper()
	time.Sleep(auditDelay + time.Second)
	s := c.Stats()
	if got := (auditCounts{s.AuditMatches, s.AuditMismatches, s.AuditsInconclusive, s.AuditsSkipped}); got != want {
		t.Errorf("audits: %+v, want %+v", got, want)
	}
}

func TestAudit_ReportsAndRepairsAMissingInvalidation_Long(t *testing.T) {
	for name, change := range map[string]func(*newsroom){
		"local hit":      func(*newsroom) {},
		"Redis hit":      func(n *newsroom) { n.policy.LocalTTL = cache.Off },
		"OpenLocal":      func(n *newsroom) { n.redis = nil },
		"no bus":         func(n *newsroom) { n.config.Heartbeat = cache.Off },
		"compact format": func(n *newsroom) { n.config.EntryFormat = cache.FormatCompact },
		"older format":   func(n *newsroom) { n.config.EntryFormat = cache.FormatCompatible },
		"compressed":     func(n *newsroom) { n.policy.CompressAbove = 1 },
		"tracked":        func(n *newsroom) { n.policy.TrackDependencies = true },
		"tagged":         func(n *newsroom) { n.hooks.Tags = func(int, article) []string { return []string{"news"} } },
		"live object":    func(n *newsroom) { n.policy.LocalOnly, n.hooks.Equal = true, func(a, b article) bool { return a == b } },
	} {
		for kind, rows := range map[cache.MismatchKind][2]article{cache.MismatchChanged: {draft, edited}, cache.MismatchInserted: {{}, edited}, cache.MismatchDeleted: {draft, {}}} {
			t.Run(name+"/"+string(kind), func(t *testing.T) {
				inNewsroom(t, func(t *testing.T, n *newsroom) {
					change(n)
					n.hooks.BackgroundContext = func(ctx context.Context, _ int) context.Context { return ctx }
					c := n.open()
					for _, row := range rows {
						if n.Put(1, row); row == (article{}) {
							n.Delete(1)
						}
						n.read(c, rows[0])
					}
					wantAudits(t, c, auditCounts{mismatches: 1})
					var fields []string
					if kind == cache.MismatchChanged && !n.policy.LocalOnly {
						fields = []string{".Title"}
					}
					if m := c.Mismatches(); len(m) != 1 || m[0].Key != "1" || m[0].Kind != kind || !slices.Equal(m[0].Fields, fields) || !m[0].Invalidated {
						t.Errorf("mismatches: %+v", m)
					}
					if s := c.Stats(); s.HitRatio() != 0.5 || s.AuditLoads != 2 {
						t.Errorf("hit ratio %v with %d audit loads, want 0.5 and 2", s.HitRatio(), s.AuditLoads)
					}
					n.read(c, rows[1])
				})
			})
		}
	}
}

func TestAudit_ReportsFieldsWithoutValuesOrSecretKeys(t *testing.T) {
	inNewsroom(t, func(t *testing.T, n *newsroom) {
		n.policy.HashKeys, n.policy.AuditReportOnly = true, true
		c := n.suspect()
		wantAudits(t, c, auditCounts{mismatches: 1})
		for _, text := range []string{n.log.String(), fmt.Sprint(c.Client().Check(t.Context()))} {
			if !strings.Contains(text, "article") || !strings.Contains(text, ".Title") || !strings.Contains(text, "hashed:") || strings.Contains(text, "secret") {
				t.Errorf("report: %s", text)
			}
		}
		n.read(c, draft) // it was not invalidated
		if wantAudits(t, c, auditCounts{mismatches: 2}); len(c.Mismatches()) != 1 {
			t.Errorf("the key is listed more than once: %v", c.Mismatches())
		}
	})
}

func TestAudit_IsInconclusiveUnlessTheEntryStaysStale(t *testing.T) {
	for name, meanwhile := range map[string]func(*newsroom, *articles){
		"late invalidation": func(n *newsroom, _ *articles) {
			time.Sleep(auditDelay - 100*time.Millisecond)
			mustDo(n.t, n.open().Invalidate(n.t.Context(), 1))
		},
		"same value in a new entry": func(n *newsroom, c *articles) { mustDo(n.t, c.Set(n.t.Context(), 1, draft)) },
		"change undone":             func(n *newsroom, _ *articles) { n.Put(1, draft) },
		"loader fails":              func(n *newsroom, _ *articles) { n.Fail(errors.New("database is down")) },
		"switched off":              func(n *newsroom, c *articles) { mustDo(n.t, c.SetMode(cache.ModeOff)) },
		"cache closed":              func(n *newsroom, c *articles) { mustDo(n.t, c.Close()) },
		"client closed":             func(n *newsroom, c *articles) { mustDo(n.t, c.Client().Close()) },
		"outage that ends in time": func(n *newsroom, _ *articles) {
			n.redis.Down()
			time.Sleep(auditDelay / 2)
			n.redis.Up()
		},
	} {
		t.Run(name, func(t *testing.T) {
			inNewsroom(t, func(t *testing.T, n *newsroom) {
				c := n.suspect()
				meanwhile(n, c)
				wantAudits(t, c, auditCounts{inconclusive: 1})
			})
		})
	}
}

// The entry from Update is ahead of a replica that lags by more than AuditDelay.
func TestAudit_SkipsEntriesYoungerThanReplicaLag(t *testing.T) {
	inNewsroom(t, func(t *testing.T, n *newsroom) {
		n.policy.ReplicaLag = 2 * auditDelay
		c := n.open()
		_, err := c.Update(t.Context(), 1, func(context.Context) (article, error) { return edited, nil })
		mustDo(t, err)
		n.read(c, edited)
		time.Sleep(n.policy.ReplicaLag)
		n.read(c, edited)
		wantAudits(t, c, auditCounts{skipped: 1, mismatches: 1})
	})
}

func TestAudit_KeepsValuesThatAStubLoaderCannotReplace(t *testing.T) {
	inNewsroom(t, func(t *testing.T, n *newsroom) {
		n.Delete(1)
		c := n.open()
		mustDo(t, c.Set(t.Context(), 1, draft))
		for range 20 {
			n.read(c, draft)
			time.Sleep(time.Second)
		}
		wantAudits(t, c, auditCounts{inconclusive: 20})
		if found := fmt.Sprint(c.Client().Check(t.Context())); !strings.Contains(found, "its last 20 audits") {
			t.Errorf("findings: %s", found)
		}
	})
}

func TestAudit_UsesEqual(t *testing.T) {
	inNewsroom(t, func(t *testing.T, n *newsroom) {
		n.hooks.Equal = func(cached, loaded article) bool {
			if loaded.Views < 0 {
				panic("negative")
			}
			return cached.Title == loaded.Title
		}
		c := n.open()
		for _, row := range []article{draft, {draft.Title, 7}, {draft.Title, -1}, edited} {
			n.Put(1, row)
			n.read(c, draft)
		}
		wantAudits(t, c, auditCounts{matches: 1, inconclusive: 1, mismatches: 1})
	})
}

func TestAudit_HasTheContextOfARefresh(t *testing.T) {
	inNewsroom(t, func(t *testing.T, n *newsroom) {
		type source struct{}
		seen := make(chan any, 2)
		n.hooks.BackgroundContext = func(ctx context.Context, _ int) context.Context {
			return context.WithValue(ctx, source{}, fmt.Sprint("hook after ", ctx.Value(source{})))
		}
		n.loader = func(ctx context.Context, keys []int) (map[int]article, error) {
			seen <- ctx.Value(source{})
			return n.Load(ctx, keys)
		}
		c := n.open()
		for _, want := range []string{"caller", "hook after <nil>"} {
			_, err := c.Get(context.WithValue(t.Context(), source{}, "caller"), 1)
			if got := receive(t, "a load", seen); got != want || err != nil {
				t.Errorf("the loader got %v (%v), want %v", got, err, want)
			}
			synctest.Wait()
		}
	})
}

func TestAudit_RejectsInvalidOptions(t *testing.T) {
	inNewsroom(t, func(t *testing.T, n *newsroom) {
		client := n.redis.Open(n.config)
		for _, c := range []struct {
			field  string
			loader cache.Loader[int, article]
			policy cache.Policy
		}{
			{"AuditRate", n.Load, cache.Policy{AuditRate: 5}},
			{"AuditRate", n.Load, cache.Policy{AuditRate: math.NaN()}},
			{"AuditRate", nil, cache.Policy{AuditRate: 1}},
			{"AuditLimit", n.Load, cache.Policy{AuditLimit: cache.Off}},
			{"AuditDelay", n.Load, cache.Policy{AuditRate: 1, AuditDelay: time.Minute}},
			{"Hooks.Equal", n.Load, cache.Policy{AuditRate: 1, LocalOnly: true}},
			{"Mode", n.Load, cache.Policy{Mode: "dark"}},
			{"Mode", nil, cache.Policy{Mode: cache.ModeShadow}},
			{"Mode", nil, cache.Policy{Mode: cache.ModeOff, Authoritative: true}},
		} {
			c.policy.TTL = time.Minute
			_, err := cache.New(client, "article", c.loader, c.policy)
			if _, ok := errors.AsType[*cache.ConfigError](err); !ok || !strings.Contains(err.Error(), c.field) {
				t.Errorf("got %v, want an error about %s", err, c.field)
			}
		}
	})
}

func TestAudit_ReportsALoaderThatNeedsTheCallersContext(t *testing.T) {
	for name, c := range map[string]struct {
		mode          cache.Mode
		withoutTenant error
	}{"empty": {cache.ModeOn, nil}, "not found": {cache.ModeOn, cache.ErrNotFound}, "error in shadow mode": {cache.ModeShadow, errors.New("no tenant")}} {
		t.Run(name, func(t *testing.T) {
			inNewsroom(t, func(t *testing.T, n *newsroom) {
				type tenant struct{}
				n.policy.Mode, n.loader = c.mode, cache.Single(func(ctx context.Context, _ int) (article, error) {
					if views, ok := ctx.Value(tenant{}).(int); ok {
						return article{"title", views}, nil
					}
					return article{}, c.withoutTenant
				})
				rows := n.open()
				for i := range 6 {
					_, err := rows.Get(context.WithValue(t.Context(), tenant{}, i), 1)
					mustDo(t, err)
					wantAudits(t, rows, auditCounts{inconclusive: uint64(i)})
				}
				if found := fmt.Sprint(rows.Client().Check(t.Context())); !strings.Contains(found, "BackgroundContext") {
					t.Errorf("findings: %s", found)
				}
			})
		})
	}
}

func TestAudit_FindsADeletedRowAfterAnyMatch(t *testing.T) {
	inNewsroom(t, func(t *testing.T, n *newsroom) {
		c := n.open()
		n.read(c, draft)
		n.read(c, draft)
		n.Delete(1)
		n.read(c, draft)
		wantAudits(t, c, auditCounts{matches: 1, mismatches: 1})
	})
}

// A loader without its tenant finds no row either, so "not found" proves nothing until it has found one.
func TestAudit_CountsNoMatchBeforeTheLoaderHasFoundARow(t *testing.T) {
	inNewsroom(t, func(t *testing.T, n *newsroom) {
		c := n.open()
		for range 11 {
			_, err := c.Get(t.Context(), 2)
			mustBe(t, err, cache.ErrNotFound)
			time.Sleep(200 * time.Millisecond)
		}
		wantAudits(t, c, auditCounts{inconclusive: 10})
		if found := c.Client().Check(t.Context()); len(found) != 0 {
			t.Error(found)
		}
		n.read(c, draft)
		n.read(c, draft)
		_, err := c.Get(t.Context(), 2)
		mustBe(t, err, cache.ErrNotFound)
		wantAudits(t, c, auditCounts{inconclusive: 10, matches: 2})
	})
}

func TestAudit_EndsWithItsCache(t *testing.T) {
	inNewsroom(t, func(t *testing.T, n *newsroom) {
		c := n.suspect()
		mustDo(t, c.Close())
		if synctest.Wait(); c.Stats().AuditsInconclusive != 1 {
			t.Error("the audit is still waiting")
		}
	})
}
