package read

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

type (
	pendingKey struct{}
	requestKey struct{}
)

type fakeTx struct{ running atomic.Int32 }

func (*fakeTx) Commit() error   { return nil }
func (*fakeTx) Rollback() error { return nil }

// visible returns what a query finds with a context.
func visible(ctx context.Context) string {
	if tx, ok := ctx.Value(pendingKey{}).(*fakeTx); ok {
		defer tx.running.Add(-1)
		if tx.running.Add(1) > 1 {
			return "the connection is busy"
		}
		time.Sleep(time.Millisecond)
		return "uncommitted"
	}
	time.Sleep(time.Millisecond)
	tenant, _ := ctx.Value(tenantKey{}).(string)
	return cmp.Or(tenant, "all")
}

func loadVisible(ctx context.Context, _ int) (string, error) { return visible(ctx), nil }

// seeing returns a context for which visible returns a text.
func seeing(want string) context.Context {
	switch want {
	case "all":
		return context.Background()
	case "uncommitted":
		return context.WithValue(context.Background(), pendingKey{}, new(fakeTx))
	}
	return context.WithValue(context.Background(), tenantKey{}, want)
}

type visibleRead = func(context.Context) (string, error)

func fromCache(policy cache.Policy) func(*testing.T, *cache.Client) visibleRead {
	return func(t *testing.T, client *cache.Client) visibleRead {
		policy.TTL = time.Minute
		c := MustNew(t, client, "rows", cache.Single(loadVisible), policy)
		return func(ctx context.Context) (string, error) { return c.Get(ctx, 1) }
	}
}

func throughCache(tracked bool) func(*testing.T, *cache.Client) visibleRead {
	return func(t *testing.T, client *cache.Client) visibleRead {
		inner := MustNew(t, client, "rows", cache.Single(loadVisible), hour)
		outer := MustNew(t, client, "pages", cache.Single(inner.Get), cache.Policy{TTL: time.Hour, TrackDependencies: tracked})
		Must(inner.Get(t.Context(), 1))
		return func(ctx context.Context) (string, error) { return outer.Get(ctx, 1) }
	}
}

var hour = cache.Policy{TTL: time.Hour}

var visibleReads = map[string]func(*testing.T, *cache.Client) visibleRead{
	"Get":             fromCache(cache.Policy{}),
	"live objects":    fromCache(cache.Policy{LocalOnly: true}),
	"refreshes":       fromCache(cache.Policy{RefreshAfter: 0.01, StaleTTL: time.Hour}),
	"shadow mode":     fromCache(cache.Policy{Mode: cache.ModeShadow}),
	"off":             fromCache(cache.Policy{Mode: cache.ModeOff}),
	"an outer cache":  throughCache(false),
	"a tracked cache": throughCache(true),
	"Consistent": func(t *testing.T, client *cache.Client) visibleRead {
		read := fromCache(cache.Policy{})(t, client)
		return func(ctx context.Context) (string, error) { return read(cache.Consistent(ctx)) }
	},
	"Fetch": func(t *testing.T, client *cache.Client) visibleRead {
		c := MustNew[int, string](t, client, "rows", nil, cache.Policy{TTL: time.Minute, RefreshAfter: 0.01})
		return func(ctx context.Context) (string, error) {
			return c.Fetch(ctx, 1, func(ctx context.Context) (string, error) { return visible(ctx), nil })
		}
	},
	"GetMany": func(t *testing.T, client *cache.Client) visibleRead {
		c := MustNew(t, client, "rows", func(ctx context.Context, _ []int) (map[int]string, error) {
			row := visible(ctx)
			return map[int]string{1: row, 2: row}, nil
		}, hour)
		return func(ctx context.Context) (string, error) {
			rows, err := c.GetMany(ctx, []int{1, 2})
			return rows[2], err
		}
	},
	"a missing row or an error": func(t *testing.T, client *cache.Client) visibleRead {
		outcomes := map[string]error{"all": cache.ErrNotFound, "acme": io.EOF}
		c := MustNew(t, client, "rows", cache.Single(func(ctx context.Context, _ int) (string, error) {
			row := visible(ctx)
			return row, outcomes[row]
		}), hour)
		return func(ctx context.Context) (string, error) {
			row, err := c.Get(ctx, 1)
			for of, outcome := range outcomes {
				if errors.Is(err, outcome) {
					return of, nil
				}
			}
			return row, err
		}
	},
	"an index": func(t *testing.T, client *cache.Client) visibleRead {
		rows := MustNew(t, client, "rows", cache.Single(func(_ context.Context, id string) (string, error) { return id, nil }), hour)
		index := Must(cache.NewIndex(rows, "by number", loadVisible, func(string) int { return 1 }))
		return func(ctx context.Context) (string, error) { return index.Get(ctx, 1) }
	},
}

var viewers = []string{"all", "acme", "globex", "uncommitted"}

// Every tenant got the row of the first caller, and every caller that of a transaction which was then rolled back.
func TestPrivate_EachCallerGetsWhatItWouldLoad(t *testing.T) {
	for name, open := range visibleReads {
		for _, first := range viewers {
			t.Run(name+"/"+first, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					redis := cachetest.NewRedis(t)
					start := func() visibleRead { return open(t, redis.Open(cache.Config{Logger: slog.New(slog.DiscardHandler)})) }
					check := func(read visibleRead, want string) {
						if got, err := read(seeing(want)); got != want {
							t.Errorf("got %q, %v, want %q", got, err, want)
						}
					}
					read := start()
					var together sync.WaitGroup
					for _, want := range append([]string{first}, viewers...) {
						together.Go(func() { check(read, want) })
						synctest.Wait()
					}
					together.Wait()
					for _, want := range slices.Repeat(viewers, 2) {
						check(read, want)
						time.Sleep(time.Second)
					}
					check(start(), first) // a new process finds the entry before it has loaded anything
				})
			})
		}
	}
}

func TestPrivate_IsReportedOnceWithTheLineThatEndsIt(t *testing.T) {
	WithLog(t, func(t *testing.T, client *cache.Client, log *redistest.Log) {
		c := MustNew(t, client, "rows", cache.Single(loadVisible), hour)
		why := func() cache.Why {
			defer synctest.Wait()
			return Must(c.GetResult(seeing("secret"), 1)).Why
		}
		const name = "github.com/go-nearside/nearside/cache/internal/suite/read.tenantKey"
		const line = "client.AllowContextKey(`" + name + "`)"
		if first, second := why(), why(); first != cache.WhyPrivate || second != cache.WhyPrivate || c.Stats().Loads != 2 {
			t.Errorf("got %s and %s after %d loads", first, second, c.Stats().Loads)
		}
		for _, text := range []string{log.String(), fmt.Sprint(client.Check(t.Context()))} {
			if strings.Count(text, line) != 1 || !strings.Contains(text, "has a string under") || strings.Contains(text, "secret") {
				t.Errorf("got %s", text)
			}
		}

		client.AllowContextKey(name)
		if first, second := why(), why(); first != cache.WhyMiss || second != cache.WhyHit || len(client.Check(t.Context())) != 0 {
			t.Errorf("got %s and %s, with the findings %v", first, second, client.Check(t.Context()))
		}
		if got := Must(c.Get(seeing("uncommitted"), 1)); got != "uncommitted" {
			t.Errorf("a transaction got %q", got)
		}
	})
}

func TestPrivate_BackgroundContextCoversOnlyTheValuesThatItSets(t *testing.T) {
	for key, want := range map[any]cache.Why{tenantKey{}: cache.WhyHit, requestKey{}: cache.WhyPrivate} {
		WithLog(t, func(t *testing.T, client *cache.Client, _ *redistest.Log) {
			background := func(ctx context.Context, _ int) context.Context { return context.WithValue(ctx, key, "acme") }
			c := MustNew(t, client, "rows", cache.Single(loadVisible), hour, cache.Hooks[int, string]{BackgroundContext: background})
			Must(c.Get(seeing("acme"), 1))
			synctest.Wait()
			if got := Must(c.GetResult(seeing("acme"), 1)).Why; got != want {
				t.Errorf("with %T: got %s", key, got)
			}
		})
	}
}

func TestPrivate_ANewProcessUsesRedisAfterOneLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		redis := cachetest.NewRedis(t)
		for _, want := range []uint64{10, 1} {
			c := MustNew(t, redis.Open(cache.Config{}), "rows", cache.Single(loadVisible), hour)
			for key := range 10 {
				Must(c.Get(t.Context(), key))
				synctest.Wait()
			}
			if got := c.Stats().Loads; got != want {
				t.Errorf("%d loads, want %d", got, want)
			}
		}
		if got, err := MustNew[int, string](t, redis.Open(cache.Config{}), "rows", nil, hour).Get(t.Context(), 1); got != "all" {
			t.Errorf("a process without a loader got %q, %v", got, err)
		}
	})
}

func TestPrivate_LoadsStayWithinMaxLoadsAndTransactionsWaitForNone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := cachetest.NewRedis(t).Open(cache.Config{MaxLoads: 2, Logger: slog.New(slog.DiscardHandler)})
		c := MustNew(t, client, "rows", cache.Single(loadVisible), hour)
		Must(c.Get(seeing("acme"), 1))
		began := time.Now()
		var readers sync.WaitGroup
		for range 8 {
			readers.Go(func() { Must(c.Get(seeing("acme"), 1)) })
		}
		synctest.Wait()
		rows := Must(c.GetMany(seeing("uncommitted"), []int{1, 2}))
		if rows[1] != "uncommitted" || rows[2] != "uncommitted" || time.Since(began) != 2*time.Millisecond {
			t.Errorf("the transaction got %v after %v", rows, time.Since(began))
		}
		readers.Wait()
		if took := time.Since(began); took != 4*time.Millisecond {
			t.Errorf("eight loads took %v", took)
		}
	})
}

// A logger reads the request ID only for an error or a slow query.
func TestPrivate_AnOccasionalLookupCostsNeitherHitsNorStaleValues(t *testing.T) {
	WithLog(t, func(t *testing.T, client *cache.Client, _ *redistest.Log) {
		const fast, slow, failing = 1, 2, 3
		var down atomic.Bool
		c := MustNew(t, client, "rows", cache.Single(func(ctx context.Context, key int) (string, error) {
			fails := key == failing && down.Load()
			if fails || key == slow {
				_ = ctx.Value(requestKey{})
			}
			if fails {
				return "", io.EOF
			}
			return "row", nil
		}), cache.Policy{TTL: time.Minute, StaleTTL: time.Hour})
		read := func(key int) cache.Why {
			defer synctest.Wait()
			return Must(c.GetResult(context.WithValue(t.Context(), requestKey{}, "r1"), key)).Why
		}
		read(failing)
		time.Sleep(2 * time.Minute)
		read(fast)
		down.Store(true)
		got := []cache.Why{read(failing), read(fast), read(slow), read(fast), read(fast)}
		if want := []cache.Why{cache.WhyFailed, cache.WhyHit, cache.WhyPrivate, cache.WhyPrivate, cache.WhyHit}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

func TestPrivate_AWriteStoresNothingForOtherCallers(t *testing.T) {
	type rows = *cache.Cache[int, string]
	for name, write := range map[string]func(context.Context, rows) error{
		"Update": func(ctx context.Context, c rows) error {
			_, err := c.Update(ctx, 1, func(ctx context.Context) (string, error) { return visible(ctx), nil })
			return err
		},
		"Set after a read": func(ctx context.Context, c rows) error { return c.Set(ctx, 1, Must(c.Get(ctx, 1))) },
		"Set after a read of a missing row": func(ctx context.Context, c rows) error {
			_, _ = c.Fetch(ctx, 2, func(ctx context.Context) (string, error) { return visible(ctx), cache.ErrNotFound })
			return c.Set(ctx, 1, visible(ctx))
		},
		"Add after a read": func(ctx context.Context, c rows) error {
			_, err := c.Add(ctx, 1, Must(c.Get(ctx, 1)))
			return err
		},
	} {
		for _, writer := range viewers {
			t.Run(name+"/"+writer, func(t *testing.T) {
				WithLog(t, func(t *testing.T, client *cache.Client, _ *redistest.Log) {
					c := MustNew(t, client, "rows", cache.Single(loadVisible), hour)
					MustDo(t, write(seeing(writer), c))
					for _, want := range slices.Backward(viewers) {
						if got, err := c.Get(seeing(want), 1); got != want {
							t.Errorf("got %q, %v, want %q", got, err, want)
						}
					}
				})
			})
		}
	}
}

// A job without a tenant, or a request of another one, stored what it could see under the key of this tenant.
func TestPrivate_ALoadIsStoredOnlyWithTheValueThatItsKeyStandsFor(t *testing.T) {
	for _, first := range viewers {
		t.Run(first, func(t *testing.T) {
			WithLog(t, func(t *testing.T, client *cache.Client, log *redistest.Log) {
				c := MustNew(t, client, "rows", func(ctx context.Context, tenants []string) (map[string]string, error) {
					rows := map[string]string{}
					for _, tenant := range tenants {
						rows[tenant] = visible(ctx)
					}
					return rows, nil
				}, hour, cache.Hooks[string, string]{
					BackgroundContext: func(ctx context.Context, tenant string) context.Context {
						return context.WithValue(ctx, tenantKey{}, tenant)
					},
				})
				Must(c.GetMany(seeing(first), []string{"acme", "globex"}))
				for _, want := range []cache.Why{cache.WhyMiss, cache.WhyHit} {
					for _, tenant := range []string{"acme", "globex"} {
						synctest.Wait()
						if got := Must(c.GetResult(seeing(tenant), tenant)); got.Value != tenant || got.Why != want {
							t.Errorf("%s got %+v", tenant, got)
						}
					}
				}
				if log.Count("level=WARN") != 1 {
					t.Errorf("got %s", log)
				}
			})
		})
	}
}

// The new process took the lease of each entry that it could not check, and its failed loads left Redis empty.
func TestPrivate_ANewProcessKeepsTheEntriesWhileTheSourceIsDown(t *testing.T) {
	for _, looksUpFirst := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			redis := cachetest.NewRedis(t)
			var down atomic.Bool
			open := func() *cache.Cache[int, string] {
				return MustNew(t, redis.Open(cache.Config{}), "rows", cache.Single(func(ctx context.Context, _ int) (string, error) {
					if !down.Load() {
						return visible(ctx), nil
					}
					if looksUpFirst {
						visible(ctx)
					}
					return "", io.EOF
				}), cache.Policy{TTL: time.Hour, StaleTTL: time.Hour, LocalTTL: cache.Off})
			}
			old := open()
			Must(old.GetMany(t.Context(), Numbers(0, 3)))
			synctest.Wait()
			down.Store(true)
			started := open()
			for key := range 3 {
				if _, err := started.Get(t.Context(), key); (err == nil) != looksUpFirst {
					t.Errorf("looksUpFirst = %t: the new process got %v", looksUpFirst, err)
				}
				synctest.Wait()
				if got, err := old.GetResult(t.Context(), key); got.Why != cache.WhyHit {
					t.Errorf("the old process got %+v, %v", got, err)
				}
			}
		})
	}
}

func TestPrivate_TheTimeoutOfOneTenantDoesNotFailAnother(t *testing.T) {
	WithLog(t, func(t *testing.T, client *cache.Client, _ *redistest.Log) {
		c := MustNew(t, client, "rows", cache.Single(func(ctx context.Context, _ int) (string, error) {
			if visible(ctx) == "acme" {
				time.Sleep(11 * time.Second)
			}
			return visible(ctx), nil
		}), hour)
		var hanging sync.WaitGroup
		hanging.Go(func() { _, _ = c.Get(seeing("acme"), 1) })
		synctest.Wait()
		if got, err := c.Get(seeing("globex"), 1); got != "globex" {
			t.Errorf("got %q, %v", got, err)
		}
		hanging.Wait()
		time.Sleep(2 * time.Second)
	})
}

func TestPrivate_ATrackedEntryFollowsARowThatBeginsToDependOnTheContext(t *testing.T) {
	WithLog(t, func(t *testing.T, client *cache.Client, _ *redistest.Log) {
		var restricted atomic.Bool
		inner := MustNew(t, client, "rows", cache.Single(func(ctx context.Context, _ int) (string, error) {
			if restricted.Load() {
				return visible(ctx), nil
			}
			return "all", nil
		}), hour)
		outer := MustNew(t, client, "pages", cache.Single(inner.Get), cache.Policy{TTL: time.Hour, TrackDependencies: true})
		Must(outer.Get(t.Context(), 1))
		synctest.Wait()
		restricted.Store(true)
		MustDo(t, inner.Invalidate(t.Context(), 1))
		Must(inner.Get(t.Context(), 1))
		synctest.Wait()
		if got, err := outer.Get(seeing("acme"), 1); got != "acme" {
			t.Errorf("got %q, %v", got, err)
		}
	})
}

type fakePool struct{}

func (fakePool) Begin() *fakeTx { return new(fakeTx) }

func TestPrivate_ANewProcessNoticesATransactionInPlaceOfADeclaredPool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		redis := cachetest.NewRedis(t)
		for i, db := range []any{fakePool{}, fakePool{}.Begin()} {
			client := redis.Open(cache.Config{Logger: slog.New(slog.DiscardHandler)})
			client.AllowContextKey(pendingKey{})
			got, err := MustNew(t, client, "rows", cache.Single(loadVisible), hour).Get(context.WithValue(t.Context(), pendingKey{}, db), 1)
			if want := []string{"all", "uncommitted"}[i]; got != want {
				t.Errorf("got %q, %v, want %q", got, err, want)
			}
			synctest.Wait()
		}
	})
}

// Few bits stood for each name, so a process that knew another key took it for that of the tenant.
func TestPrivate_ANewProcessDoesNotTakeOneKeyForAnother(t *testing.T) {
	type key string
	synctest.Test(t, func(t *testing.T) {
		redis := cachetest.NewRedis(t)
		one, other := redis.Open(cache.Config{}), redis.Open(cache.Config{})
		for n := range 300 {
			open := func(client *cache.Client) *cache.Cache[int, string] {
				return MustNew(t, client, fmt.Sprint("rows", n), cache.Single(func(ctx context.Context, id int) (string, error) {
					if id == 1 {
						return visible(ctx), nil
					}
					return fmt.Sprint(ctx.Value(key(fmt.Sprint(n))), ctx.Value(pendingKey{})), nil
				}), hour)
			}
			first, second := open(one), open(other)
			Must(first.Get(t.Context(), 1))
			Must(second.Get(t.Context(), 2))
			synctest.Wait()
			if got := Must(second.Get(seeing("acme"), 1)); got != "acme" {
				t.Errorf("beside the key %d: got %q", n, got)
			}
		}
	})
}
