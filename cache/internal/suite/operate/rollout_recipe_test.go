package operate

import (
	"context"
	"errors"
	"log"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// The first example of docs/rollout.md.
func TestAudit_Recipe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, db := cachetest.NewRedis(t).Open(cache.Config{}), cachetest.NewSource(map[int64]int{42: 100})
		products, err := cache.New(client, "product", db.Load, cache.Policy{TTL: time.Hour, AuditRate: 0.001})
		MustDo(t, err)
		_, err = products.Get(t.Context(), 42)
		MustDo(t, err)
		synctest.Wait()
		db.Put(42, 90)
		for range 50_000 {
			_, err = products.Get(t.Context(), 42)
			MustDo(t, err)
		}
		time.Sleep(2 * AuditDelay)
		if cents, err := products.Get(t.Context(), 42); cents != 90 || err != nil || len(products.Mismatches()) != 1 {
			t.Errorf("got %d, %v after the mismatches %v", cents, err, products.Mismatches())
		}
	})
}

// The steps of docs/rollout.md.
func TestRollout_Recipe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		type Product struct{ Cents, Views int }
		var output strings.Builder
		log, client, db := log.New(&output, "", 0), cachetest.NewRedis(t).Open(cache.Config{}), cachetest.NewSource(map[int64]Product{})
		products, err := cache.New(client, "product", db.Load, cache.Policy{
			TTL:       time.Hour,
			Mode:      cache.ModeShadow,
			AuditRate: 0.001, // once the cache is on
		}, cache.Hooks[int64, Product]{
			Equal: func(cached, loaded Product) bool {
				cached.Views = loaded.Views // it changes without an invalidation, on purpose
				return reflect.DeepEqual(cached, loaded)
			},
		})
		MustDo(t, err)
		for _, row := range []Product{{100, 0}, {100, 1}, {100, 2}, {90, 0}} {
			db.Put(42, row)
			if got, err := products.Get(t.Context(), 42); got != row {
				t.Errorf("got %v, %v, want %v", got, err, row)
			}
			time.Sleep(2 * AuditDelay)
		}

		log.Printf("hit ratio %.2f", products.Stats().HitRatio())
		for _, m := range products.Mismatches() {
			log.Println(m.Key, m.Kind, m.Fields) // 42 changed [.Cents]
		}

		flag := "on"
		if err := products.SetMode(cache.Mode(flag)); err != nil { // "on", "shadow" or "off"
			log.Print(err) // the mode is unchanged
		}
		if got := output.String(); got != "hit ratio 0.75\n42 changed [.Cents]\n" || products.Mode() != cache.ModeOn {
			t.Errorf("mode %s after:\n%s", products.Mode(), got)
		}
	})
}

func switchAll(client *cache.Client, mode cache.Mode) (err error) { // ModeOn or ModeOff
	for _, c := range client.Caches() {
		if !c.Policy().Authoritative { // sessions and revocations have no other copy
			err = errors.Join(err, c.SetMode(mode))
		}
	}
	return err
}

func TestRollout_RecipeForAWholeService(t *testing.T) {
	InNewsroom(t, func(t *testing.T, n *Newsroom) {
		c, ctx := n.Open(), t.Context()
		Must(cache.NewIndex(c, "title", func(context.Context, string) (int, error) { return 1, nil }, func(a Article) string { return a.Title }))
		Must(cache.New[string, string](c.Client(), "fetched", nil, cache.Policy{TTL: time.Hour}))
		revoked := Must(cache.New[string, bool](c.Client(), "revoked", nil, cache.Authoritative(time.Hour)))
		MustDo(t, revoked.Set(ctx, "token", true))
		for _, mode := range []cache.Mode{cache.ModeOff, cache.ModeOn} {
			MustDo(t, switchAll(c.Client(), mode))
			for _, each := range c.Client().Caches() {
				if each.Mode() != mode && each.Name() != "revoked" {
					t.Errorf("%s is %s, want %s", each.Name(), each.Mode(), mode)
				}
			}
			if !Must(revoked.Get(ctx, "token")) {
				t.Errorf("mode %s: the token is not revoked", mode)
			}
		}
	})
}
