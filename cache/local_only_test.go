package cache_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func localOnly(s *setup) { s.policy.LocalOnly = true }

// trie cannot be encoded.
type trie struct {
	children map[rune]*trie
	match    func(string) bool
}

func TestLocalOnly_KeepsTheObjectItself(t *testing.T) {
	inFakeModes(t, func(t *testing.T, _ *world, open opener) {
		client, object, loads := open().client, &trie{match: func(string) bool { return true }}, 0
		object.children = map[rune]*trie{'a': object}
		tries := must(cache.New(client, "trie", cache.Single(func(context.Context, string) (*trie, error) { loads++; return object, nil }),
			cache.Policy{TTL: time.Hour, LocalOnly: true}))
		for _, ctx := range []context.Context{t.Context(), t.Context(), cache.Consistent(t.Context())} {
			if got, err := tries.Get(ctx, "k"); got != object || err != nil || loads != 1 {
				t.Errorf("Get = %p, %v after %d loads; want %p", got, err, loads, object)
			}
			time.Sleep(2 * time.Minute) // beyond the usual LocalTTL
		}
		if found := client.Check(t.Context()); len(found) > 0 {
			t.Errorf("Check: %v", found)
		}
		_, err := cache.New[string, string](client, "off", nil, cache.Policy{TTL: time.Hour, LocalOnly: true, LocalTTL: cache.Off})
		mustRefuse(t, err)
	})
}

func TestLocalOnly_FollowsEveryKindOfInvalidation(t *testing.T) {
	for name, invalidate := range invalidationScopes {
		for _, delivered := range []bool{true, false} {
			t.Run(fmt.Sprint(name, ", delivered ", delivered), func(t *testing.T) {
				inFakeWorld(t, func(t *testing.T, w *world) {
					reader, writer, ctx := w.liveInstance(t, localOnly, tagged), w.liveInstance(t, localOnly, tagged), t.Context()
					w.put("k", oldRow)
					reader.mustGet(t, "k", oldRow)
					reader.client.Idle(t)
					w.lacks(t, reader, "k", oldRow)
					if w.put("k", newRow); !delivered {
						w.fake.Mute()
						synctest.Wait() // for the gap, which would discard a load in progress
						ctx = cache.Consistent(ctx)
					}
					mustDo(t, invalidate(t.Context(), writer))
					synctest.Wait()
					writer.mustGet(t, "k", newRow)
					writer.client.Idle(t) // for its new placeholder, which is stored in the background
					for range 2 {
						if v, err := reader.Get(ctx, "k"); v != newRow || err != nil {
							t.Errorf("Get = %q, %v", v, err)
						}
						reader.client.Idle(t)
					}
					w.mustHaveLoaded(t, 3)
				})
			})
		}
	}
}

func TestLocalOnly_WriteInvalidatesOtherInstances(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		reader, writer := w.liveInstance(t, localOnly), w.liveInstance(t, localOnly)
		w.put("k", v1)
		reader.mustGet(t, "k", v1)
		_, err := writer.Update(t.Context(), "k", func(context.Context) (string, error) { w.put("k", v2); return v2, nil })
		mustDo(t, err)
		synctest.Wait()
		reader.mustGetFrom(t, "k", v2, cache.TierLoader)
		if r, err := writer.GetResult(cache.Consistent(t.Context()), "k"); r.Value != v2 || r.Tier != cache.TierLocal || err != nil {
			t.Errorf("the writer got %+v, %v", r, err)
		}
	})
}

// An instance verifies a page by the placeholder of its template, without having compiled that.
func TestLocalOnly_IsADependencyOfSharedEntries(t *testing.T) {
	for name, invalidate := range invalidationScopes {
		t.Run(name, func(t *testing.T) {
			inFakeWorld(t, func(t *testing.T, w *world) {
				a, b := w.liveInstance(t, localOnly, tagged), w.liveInstance(t, localOnly, tagged)
				built, shared := track(t, a, "pages", a.Get), track(t, b, "pages", b.Get)
				for _, want := range []string{oldRow, newRow} {
					w.put("k", want)
					mustDo(t, invalidate(t.Context(), b))
					synctest.Wait()
					for _, pages := range []*tracked{built, shared} {
						if v, err := pages.Get(t.Context(), "k"); v != want || err != nil {
							t.Errorf("Get = %q, %v; want %s", v, err, want)
						}
						a.client.Idle(t)
					}
				}
				if n := shared.loads.Load(); n != 0 {
					t.Errorf("the second instance built the page %d times", n)
				}
			})
		})
	}
}

// Invalidating a tag leaves the placeholder, and the new object has no invalidated tag that would replace it.
func TestLocalOnly_ObjectWithOtherTagsIsAnotherDependency(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		a, b, ctx := w.liveInstance(t, localOnly, tagged), w.liveInstance(t, localOnly, tagged), t.Context()
		pagesOfA, pagesOfB := track(t, a, "pages", a.Get), track(t, b, "pages", b.Get)
		w.put("k", "old|red")
		for _, pages := range []*tracked{pagesOfA, pagesOfB} { // an instance that has not followed the tags yet would replace the placeholder
			pages.mustGet(t, "k", "old|red")
			pages.client.Idle(t)
		}
		w.put("k", "new|blue,round")
		mustDo(t, a.client.InvalidateTags(ctx, "red"))
		synctest.Wait()
		for _, i := range []*instance{a, b, pagesOfA.instance, pagesOfB.instance} {
			i.mustGet(t, "k", "new|blue,round")
			i.client.Idle(t)
		}
		if n := pagesOfB.loads.Load(); n != 0 {
			t.Errorf("the second instance built the page %d times", n)
		}
	})
}

func TestLocalOnly_BuiltFromRowsFollowsThem(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		reader, writer, ctx := w.liveInstance(t), w.liveInstance(t), cache.Consistent(t.Context())
		compiled := track(t, reader, "compiled", reader.Get, localOnly)
		w.fake.Mute()
		synctest.Wait() // for the gap, which would discard a load in progress
		for n, want := range []string{v1, v2} {
			w.change(t, writer, "k", want)
			for range 2 {
				if v, err := compiled.Get(ctx, "k"); v != want || err != nil || int(compiled.loads.Load()) != n+1 {
					t.Errorf("Get = %q, %v after %d loads; want %s", v, err, compiled.loads.Load(), want)
				}
				reader.client.Idle(t)
			}
		}
	})
}

func TestLocalOnly_ValueThatCannotFitIsLogged(t *testing.T) {
	inFakeModes(t, func(t *testing.T, w *world, open opener) {
		log := new(redistest.Log)
		i := open(localOnly, func(s *setup) {
			s.config.Logger = slog.New(slog.NewTextHandler(log, nil))
			s.hooks.Cost = func(string) int64 { return 70_000 << 10 }
		})
		w.put("k", v1)
		for range 3 {
			i.mustGetFrom(t, "k", v1, cache.TierLoader)
			i.client.Idle(t)
		}
		if strings.Count(log.String(), "live object exceeds LocalBytes") != 1 {
			t.Errorf("log: %s", log)
		}
	})
}
