package tables_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/tables"
)

type (
	regionKey  struct{}
	requestKey struct{}
	pendingKey struct{}
)

// pending is a transaction that has renamed a user.
type pending struct{ name string }

func (*pending) Commit() error   { return nil }
func (*pending) Rollback() error { return nil }

// describeCaller is a query that depends on its context.
func (w *world) describeCaller(ctx context.Context) (string, error) {
	w.queries.Add(1)
	if tx, ok := ctx.Value(pendingKey{}).(*pending); ok {
		return tx.name, nil
	}
	return fmt.Sprint(ctx.Value(regionKey{})), nil
}

func inRegion(region string) context.Context {
	return context.WithValue(context.Background(), regionKey{}, region)
}

// Every region got the result of the first, and every caller that of a transaction which was then rolled back.
func TestWrap_AResultThatDependsOnTheContextGoesOnlyToItsCaller(t *testing.T) {
	byRegion := tables.CacheKey(func(ctx context.Context) (any, bool) { return ctx.Value(regionKey{}), true })
	byRequest := tables.CacheKey(func(ctx context.Context) (any, bool) { return ctx.Value(requestKey{}), true })
	byBoth := tables.CacheKey(func(ctx context.Context) (string, bool) {
		_ = ctx.Value(pendingKey{})
		return fmt.Sprint(ctx.Value(regionKey{})), true
	})
	callers := map[string]context.Context{
		"<nil>":       context.Background(),
		"east":        inRegion("east"),
		"west":        inRegion("west"),
		"uncommitted": context.WithValue(context.Background(), pendingKey{}, &pending{"uncommitted"}),
	}
	for name, test := range map[string]struct {
		option tables.Option
		cached bool
	}{
		"undeclared":                 {tables.TTL(time.Hour), false},
		"shared":                     {tables.Shared(), false},
		"a key for another value":    {byRequest, false},
		"a key for the region":       {byRegion, true},
		"a key that sees everything": {byBoth, true},
	} {
		for first := range callers {
			t.Run(name+"/"+first, func(t *testing.T) {
				inWorld(t, func(t *testing.T, w *world) {
					var sets []*tables.Set
					var instances []func(context.Context) (string, error)
					for range 2 {
						set := w.newSet(cache.Config{})
						sets = append(sets, set)
						instances = append(instances, tables.Wrap(set, "get", w.describeCaller, anyUser, test.option))
						w.start(set)
					}
					w.counting(func() { _, _ = instances[0](callers[first]) })
					for _, want := range []string{"west", "uncommitted", "<nil>", "east", "uncommitted", "west", "<nil>"} {
						for i, get := range instances {
							w.counting(func() {
								if got, err := get(callers[want]); got != want {
									t.Errorf("instance %d: got %q, %v, want %q", i, got, err, want)
								}
							})
						}
					}

					cached := w.counting(func() { _, _ = instances[0](callers["east"]) }) == 0
					reported := strings.Contains(findings(sets[0]), "AllowContextKey(`github.com/go-nearside/nearside/cache/tables_test.regionKey`)")
					if cached != test.cached || reported == cached {
						t.Errorf("cached = %t, with the findings %s", cached, findings(sets[0]))
					}
					if n := w.counting(func() { _, _ = instances[0](callers["<nil>"]) }); n != 0 {
						t.Errorf("a caller without values has made %d queries", n)
					}
				})
			})
		}
	}
}

// A logger that adds the request ID to each error must not cost the hits of other calls.
func TestWrap_StaysCachedAfterAFailureHasReadTheContext(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		get := tables.Wrap(set, "get", func(ctx context.Context, id int64) (*user, error) {
			u, err := w.byID(ctx, id)
			if err != nil {
				_ = ctx.Value(requestKey{})
			}
			return u, err
		}, anyUser)
		w.start(set)
		ctx := context.WithValue(t.Context(), requestKey{}, "r1")
		w.counting(func() { _, _ = get(ctx, 1) })
		w.counting(func() { _, _ = get(ctx, 404) })
		if n := w.counting(func() { _, _ = get(ctx, 1) }); n != 0 {
			t.Errorf("%d queries", n)
		}
	})
}

// The holder of the only slot waited for the connection of the transaction.
func TestWrap_ATransactionInTheContextWaitsForNoSlotDuringAnOutage(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{MaxLoads: 1})
		get := tables.Wrap(set, "describe", w.describeCaller, anyUser)
		slow := wrapSlowQuery(set, time.Second)
		w.start(set)
		w.counting(func() { _, _ = get(t.Context()) })
		outages["the feed is down"].begin(w)
		time.Sleep(time.Second)
		var holder sync.WaitGroup
		defer holder.Wait()
		holder.Go(func() { _, _ = slow() })
		synctest.Wait()
		began := time.Now()
		if got, err := get(context.WithValue(t.Context(), pendingKey{}, &pending{"own"})); got != "own" || time.Since(began) > 0 {
			t.Errorf("got %q, %v after %v", got, err, time.Since(began))
		}
	})
}
