package data

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// trie cannot be encoded.
type trie struct {
	children map[rune]*trie
	match    func(string) bool
}

func TestLocalOnly_KeepsTheObjectItself(t *testing.T) {
	InFakeModes(t, func(t *testing.T, _ *World, open Opener) {
		client, object, loads := open().Client, &trie{match: func(string) bool { return true }}, 0
		object.children = map[rune]*trie{'a': object}
		tries := Must(cache.New(client, "trie", cache.Single(func(context.Context, string) (*trie, error) { loads++; return object, nil }),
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
		MustRefuse(t, err)
	})
}

func TestLocalOnly_FollowsEveryKindOfInvalidation(t *testing.T) {
	for name, invalidate := range InvalidationScopes {
		for _, delivered := range []bool{true, false} {
			t.Run(fmt.Sprint(name, ", delivered ", delivered), func(t *testing.T) {
				InFakeWorld(t, func(t *testing.T, w *World) {
					reader, writer, ctx := w.LiveInstance(t, LocalOnly, Tagged), w.LiveInstance(t, LocalOnly, Tagged), t.Context()
					w.Put("k", OldRow)
					reader.MustGet(t, "k", OldRow)
					AwaitIdle(t, reader.Client)
					w.Lacks(t, reader, "k", OldRow)
					if w.Put("k", NewRow); !delivered {
						w.Fake.Mute()
						synctest.Wait() // for the gap, which would discard a load in progress
						ctx = cache.Consistent(ctx)
					}
					MustDo(t, invalidate(t.Context(), writer))
					synctest.Wait()
					writer.MustGet(t, "k", NewRow)
					AwaitIdle(t, writer.Client) // for its new placeholder, which is stored in the background
					for range 2 {
						if v, err := reader.Get(ctx, "k"); v != NewRow || err != nil {
							t.Errorf("Get = %q, %v", v, err)
						}
						AwaitIdle(t, reader.Client)
					}
					w.MustHaveLoaded(t, 3)
				})
			})
		}
	}
}

func TestLocalOnly_WriteInvalidatesOtherInstances(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		reader, writer := w.LiveInstance(t, LocalOnly), w.LiveInstance(t, LocalOnly)
		w.Put("k", V1)
		reader.MustGet(t, "k", V1)
		_, err := writer.Update(t.Context(), "k", func(context.Context) (string, error) { w.Put("k", V2); return V2, nil })
		MustDo(t, err)
		synctest.Wait()
		reader.MustGetFrom(t, "k", V2, cache.TierLoader)
		if r, err := writer.GetResult(cache.Consistent(t.Context()), "k"); r.Value != V2 || r.Tier != cache.TierLocal || err != nil {
			t.Errorf("the writer got %+v, %v", r, err)
		}
	})
}

// An instance verifies a page by the placeholder of its template, without having compiled that.
func TestLocalOnly_IsADependencyOfSharedEntries(t *testing.T) {
	for name, invalidate := range InvalidationScopes {
		t.Run(name, func(t *testing.T) {
			InFakeWorld(t, func(t *testing.T, w *World) {
				a, b := w.LiveInstance(t, LocalOnly, Tagged), w.LiveInstance(t, LocalOnly, Tagged)
				built, shared := Track(t, a, "pages", a.Get), Track(t, b, "pages", b.Get)
				for _, want := range []string{OldRow, NewRow} {
					w.Put("k", want)
					MustDo(t, invalidate(t.Context(), b))
					synctest.Wait()
					for _, pages := range []*Tracked{built, shared} {
						if v, err := pages.Get(t.Context(), "k"); v != want || err != nil {
							t.Errorf("Get = %q, %v; want %s", v, err, want)
						}
						AwaitIdle(t, a.Client)
					}
				}
				if n := shared.Loads.Load(); n != 0 {
					t.Errorf("the second instance built the page %d times", n)
				}
			})
		})
	}
}

// Invalidating a tag leaves the placeholder, and the new object has no invalidated tag that would replace it.
func TestLocalOnly_ObjectWithOtherTagsIsAnotherDependency(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		a, b, ctx := w.LiveInstance(t, LocalOnly, Tagged), w.LiveInstance(t, LocalOnly, Tagged), t.Context()
		pagesOfA, pagesOfB := Track(t, a, "pages", a.Get), Track(t, b, "pages", b.Get)
		w.Put("k", "old|red")
		for _, pages := range []*Tracked{pagesOfA, pagesOfB} { // an instance that has not followed the tags yet would replace the placeholder
			pages.MustGet(t, "k", "old|red")
			AwaitIdle(t, pages.Client)
		}
		w.Put("k", "new|blue,round")
		MustDo(t, a.Client.InvalidateTags(ctx, "red"))
		synctest.Wait()
		for _, i := range []*Instance{a, b, pagesOfA.Instance, pagesOfB.Instance} {
			i.MustGet(t, "k", "new|blue,round")
			AwaitIdle(t, i.Client)
		}
		if n := pagesOfB.Loads.Load(); n != 0 {
			t.Errorf("the second instance built the page %d times", n)
		}
	})
}

func TestLocalOnly_BuiltFromRowsFollowsThem(t *testing.T) {
	InFakeWorld(t, func(t *testing.T, w *World) {
		reader, writer, ctx := w.LiveInstance(t), w.LiveInstance(t), cache.Consistent(t.Context())
		compiled := Track(t, reader, "compiled", reader.Get, LocalOnly)
		w.Fake.Mute()
		synctest.Wait() // for the gap, which would discard a load in progress
		for n, want := range []string{V1, V2} {
			w.Change(t, writer, "k", want)
			for range 2 {
				if v, err := compiled.Get(ctx, "k"); v != want || err != nil || int(compiled.Loads.Load()) != n+1 {
					t.Errorf("Get = %q, %v after %d loads; want %s", v, err, compiled.Loads.Load(), want)
				}
				AwaitIdle(t, reader.Client)
			}
		}
	})
}

func TestLocalOnly_ValueThatCannotFitIsLogged(t *testing.T) {
	InFakeModes(t, func(t *testing.T, w *World, open Opener) {
		log := new(redistest.Log)
		i := open(LocalOnly, func(s *Setup) {
			s.Config.Logger = slog.New(slog.NewTextHandler(log, nil))
			s.Hooks.Cost = func(string) int64 { return 70_000 << 10 }
		})
		w.Put("k", V1)
		for range 3 {
			i.MustGetFrom(t, "k", V1, cache.TierLoader)
			AwaitIdle(t, i.Client)
		}
		if strings.Count(log.String(), "live object exceeds LocalBytes") != 1 {
			t.Errorf("log: %s", log)
		}
	})
}
