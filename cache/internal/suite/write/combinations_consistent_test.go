package write

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/cache/session"
)

// nest returns a cache whose loader reads from i's cache.
func nest(t *testing.T, i *Instance) *Instance {
	outer, err := cache.New(i.Client, "lists", i.GetMany, cache.Policy{TTL: time.Hour})
	MustDo(t, err)
	return &Instance{Cache: outer, Client: i.Client}
}

func TestConsistent_SeesInvalidationsWithoutAMessage(t *testing.T) {
	reads := map[string]func(*testing.T, *Instance) string{
		"nested": func(t *testing.T, i *Instance) string { return readByGet(t.Context(), nest(t, i)) },
		"Update": func(t *testing.T, i *Instance) string {
			v, _ := i.Update(t.Context(), "copy", func(ctx context.Context) (string, error) { return i.Get(ctx, "k") })
			return v
		},
		"session": func(t *testing.T, i *Instance) string {
			return readByGet(session.Resume(t.Context(), fmt.Sprint(time.Now().Add(time.Hour).UnixMilli())), i)
		},
	}
	for _, name := range []string{"Get", "GetMany"} {
		reads[name] = func(t *testing.T, i *Instance) string { return readPaths[name].read(cache.Consistent(t.Context()), i) }
	}
	for scope, invalidate := range InvalidationScopes {
		for name, read := range reads {
			for _, state := range []string{"cached", "loading"} {
				t.Run(scope+"/"+name+"/"+state, func(t *testing.T) {
					w := NewWorld(t)
					reader, writer := w.Unnotified(t)
					load, _ := w.StartHeld(t, reader, "k")
					if state == "cached" {
						load.Open()
						AwaitIdle(t, reader.Client)
					}
					w.Put("k", NewRow)
					MustDo(t, invalidate(t.Context(), writer))
					got := Start(func() (string, error) { return read(t, reader), nil })
					Eventually(t, "the read returns or joins", func() bool { return len(got) > 0 || reader.Stats().Joined > 0 })
					load.Open()
					(<-got).Must(t, NewRow)
				})
			}
		}
	}
}
