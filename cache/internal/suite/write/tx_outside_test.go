package write

import (
	"context"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestInTx_ExhaustedPool(t *testing.T) {
	WithLog(t, func(t *testing.T, client *cache.Client, log *redistest.Log) {
		pool := make(chan struct{}, 4)
		settings := MustNew(t, client, "settings", cache.Single(func(ctx context.Context, key string) (string, error) {
			select {
			case pool <- struct{}{}:
				<-pool
				return V1, nil
			case <-ctx.Done():
				return "", ctx.Err()
			}
		}), cache.Policy{TTL: time.Hour})
		_, err := settings.Get(t.Context(), "k")
		MustDo(t, err)
		ctx, finish := cache.InTx(t.Context())
		defer finish()
		for range cap(pool) {
			pool <- struct{}{}
		}
		v, err := settings.Get(cache.OutsideTx(ctx), "k")
		if v != V1 || err != nil || log.Count("stalled") != 0 {
			t.Errorf("Get = %q, %v, and the log has %s", v, err, log)
		}
		for range 2 {
			_, err := settings.Get(ctx, "k")
			MustBe(t, err, context.DeadlineExceeded)
		}
		if log.Count("a load inside InTx has stalled") != 1 {
			t.Errorf("the log has %s", log)
		}
	})
}

func TestOutsideTx_HidesTheTransactionAndDefersWrites(t *testing.T) {
	type txKey struct{}
	InBothModes(t, func(t *testing.T, w *World, open Opener) {
		i := open(func(s *Setup) {
			s.Loader = func(ctx context.Context, keys []string) (map[string]string, error) {
				if ctx.Value(txKey{}) != nil || ctx.Value(tenantKey{}) == nil {
					return map[string]string{"k": "uncommitted"}, nil
				}
				return w.Load(ctx, keys)
			}
		})
		i.Client.AllowContextKey(tenantKey{})
		w.Put("k", V0)
		request := context.WithValue(t.Context(), tenantKey{}, "acme")
		if cache.OutsideTx(request) != request {
			t.Error("a context without a transaction was changed")
		}
		outer, finish := cache.InTx(request)
		inner, finishInner := cache.InTx(context.WithValue(outer, txKey{}, true))
		inner, cancel := context.WithCancel(inner)
		outside := cache.OutsideTx(inner)
		(<-i.StartGet(inner, "k")).Must(t, "uncommitted")
		(<-i.StartGet(outside, "k")).Must(t, V0)
		AwaitIdle(t, i.Client)

		w.Put("k", V1)
		MustDo(t, i.Set(outside, "k", "uncommitted"))
		_, err := i.Update(outside, "k", func(context.Context) (string, error) { return "uncommitted", nil })
		MustDo(t, err)
		(<-i.StartGet(outside, "k")).Must(t, V0)
		nested, finishNested := cache.InTx(outside)
		(<-i.StartGet(nested, "k")).Must(t, V1)

		cancel()
		MustBe(t, (<-i.StartGet(outside, "other")).Err, context.Canceled)
		MustDo(t, finishNested())
		MustDo(t, finishInner())
		MustDo(t, finish())
		(<-i.StartGet(request, "k")).Must(t, V1)
	})
}

type tenantKey struct{}
