package cache_test

import (
	"context"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestInTx_ExhaustedPool(t *testing.T) {
	withLog(t, func(t *testing.T, client *cache.Client, log *redistest.Log) {
		pool := make(chan struct{}, 4)
		settings := mustNew(t, client, "settings", cache.Single(func(ctx context.Context, key string) (string, error) {
			select {
			case pool <- struct{}{}:
				<-pool
				return v1, nil
			case <-ctx.Done():
				return "", ctx.Err()
			}
		}), cache.Policy{TTL: time.Hour})
		_, err := settings.Get(t.Context(), "k")
		mustDo(t, err)
		ctx, finish := cache.InTx(t.Context())
		defer finish()
		for range cap(pool) {
			pool <- struct{}{}
		}
		v, err := settings.Get(cache.OutsideTx(ctx), "k")
		if v != v1 || err != nil || log.Count("stalled") != 0 {
			t.Errorf("Get = %q, %v, and the log has %s", v, err, log)
		}
		for range 2 {
			_, err := settings.Get(ctx, "k")
			mustBe(t, err, context.DeadlineExceeded)
		}
		if log.Count("a load inside InTx has stalled") != 1 {
			t.Errorf("the log has %s", log)
		}
	})
}

func TestOutsideTx_HidesTheTransactionAndDefersWrites(t *testing.T) {
	type txKey struct{}
	inBothModes(t, func(t *testing.T, w *world, open opener) {
		i := open(func(s *setup) {
			s.loader = func(ctx context.Context, keys []string) (map[string]string, error) {
				if ctx.Value(txKey{}) != nil || ctx.Value(tenantKey{}) == nil {
					return map[string]string{"k": "uncommitted"}, nil
				}
				return w.load(ctx, keys)
			}
		})
		w.put("k", v0)
		request := context.WithValue(t.Context(), tenantKey{}, "acme")
		if cache.OutsideTx(request) != request {
			t.Error("a context without a transaction was changed")
		}
		outer, finish := cache.InTx(request)
		inner, finishInner := cache.InTx(context.WithValue(outer, txKey{}, true))
		inner, cancel := context.WithCancel(inner)
		outside := cache.OutsideTx(inner)
		(<-i.startGet(inner, "k")).must(t, "uncommitted")
		(<-i.startGet(outside, "k")).must(t, v0)
		i.client.Idle(t)

		w.put("k", v1)
		mustDo(t, i.Set(outside, "k", "uncommitted"))
		_, err := i.Update(outside, "k", func(context.Context) (string, error) { return "uncommitted", nil })
		mustDo(t, err)
		(<-i.startGet(outside, "k")).must(t, v0)
		nested, finishNested := cache.InTx(outside)
		(<-i.startGet(nested, "k")).must(t, v1)

		cancel()
		mustBe(t, (<-i.startGet(outside, "other")).err, context.Canceled)
		mustDo(t, finishNested())
		mustDo(t, finishInner())
		mustDo(t, finish())
		(<-i.startGet(request, "k")).must(t, v1)
	})
}
