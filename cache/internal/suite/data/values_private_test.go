package data

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

var anHour = cache.Policy{TTL: time.Hour}

type list struct {
	Items  []string
	Secret string `json:"-"`
}

func TestCopies_EveryMethodReturnsAPrivateValue(t *testing.T) {
	for _, secret := range []string{"", "kept in the local tier"} {
		InFakeTimeInBothModes(t, func(t *testing.T, client *cache.Client) {
			ctx := t.Context()
			load := func(context.Context, int) (list, error) { return list{[]string{"a"}, secret}, nil }
			c := MustNew(t, client, "list", cache.Single(load), anHour)
			index := Must(cache.NewIndex(c, "first", func(context.Context, string) (int, error) { return 1, nil }, func(l list) string { return l.Items[0] }))
			written := func(write func(list) list) func() list {
				return func() list {
					mine := Must(load(ctx, 1))
					defer clear(mine.Items)
					return write(mine)
				}
			}
			for name, read := range map[string]func() list{
				"Get":           func() list { return Must(c.Get(ctx, 1)) },
				"GetMany":       func() list { return Must(c.GetMany(ctx, []int{1}))[1] },
				"GetResult":     func() list { return Must(c.GetResult(cache.Consistent(ctx), 1)).Value },
				"Index.Get":     func() list { return Must(index.Get(ctx, "a")) },
				"Index.GetMany": func() list { return Must(index.GetMany(ctx, []string{"a"}))["a"] },
				"Update": written(func(l list) list {
					return Must(c.Update(ctx, 1, func(context.Context) (list, error) { return l, nil }))
				}),
				"Set": written(func(l list) list { MustDo(t, c.Set(ctx, 1, l)); return Must(c.Get(ctx, 1)) }),
			} {
				clear(read().Items)
				AwaitIdle(t, client)
				if got := Must(c.GetCached(ctx, 1)); got.Items[0] != "a" || got.Secret != secret {
					t.Errorf("after %s: %q", name, got)
				}
			}
		})
	}
}

func TestCopies_SharedAndLiveValuesAreNotCopied(t *testing.T) {
	client := OpenLocal(t)
	load, _ := counting(list{Items: []string{"a"}})
	for _, c := range []*cache.Cache[string, list]{
		MustNew(t, client, "shared", load, anHour, cache.Hooks[string, list]{Clone: cache.Share[list]}),
		MustNew(t, client, "live", load, cache.Policy{TTL: time.Hour, LocalOnly: true}),
	} {
		if first, second := Must(c.Get(t.Context(), "k")), Must(c.Get(t.Context(), "k")); &first.Items[0] != &second.Items[0] {
			t.Errorf("%s has copied the value", c.Name())
		}
	}
}

// locked cannot be copied field by field.
type locked struct {
	mu     sync.Mutex
	Items  []string
	secret string
}

// The callers of one load must not share a value that can only be copied by the codec, or not at all.
func TestCopies_ValueWithALock(t *testing.T) {
	for name, test := range map[string]struct {
		secret string
		mode   cache.Mode
		loads  int32
	}{
		"the codec copies it":    {"", cache.ModeOn, 1},
		"the codec changes it":   {"x", cache.ModeOn, 3},
		"the cache is off":       {"", cache.ModeOff, 3},
		"the cache is in shadow": {"", cache.ModeShadow, 3},
	} {
		t.Run(name, func(t *testing.T) {
			InFakeTimeInBothModes(t, func(t *testing.T, client *cache.Client) {
				var loads atomic.Int32
				c := MustNew(t, client, "locked", cache.Single(func(context.Context, int) (*locked, error) {
					loads.Add(1)
					time.Sleep(time.Second)
					return &locked{Items: []string{"a"}, secret: test.secret}, nil
				}), cache.Policy{TTL: time.Hour, Mode: test.mode})
				read := func() {
					v := Must(c.Get(t.Context(), 1))
					v.mu.Lock()
					defer v.mu.Unlock()
					if v.Items[0] != "a" || v.secret != test.secret {
						t.Errorf("got %q and %q", v.Items, v.secret)
					}
					v.Items[0] = "changed"
				}
				var readers sync.WaitGroup
				for range 3 {
					readers.Go(read)
				}
				readers.Wait()
				synctest.Wait()
				if loads.Load() != test.loads {
					t.Errorf("%d loads, want %d", loads.Load(), test.loads)
				}
			})
		})
	}
}

// status is an enumeration whose values are compared by a pointer.
type status struct{ name *string }

var active = status{new("active")}

func (s status) MarshalText() ([]byte, error) { return []byte(*s.name), nil }
func (s *status) UnmarshalText([]byte) error  { *s = active; return nil }

func TestCopies_KeepThePointerThatADecoderHasChosen(t *testing.T) {
	type user struct {
		Status status
		hash   string
	}
	for _, want := range []user{{active, ""}, {active, "kept in the local tier"}} {
		load, _ := counting(want)
		if got := Must(MustNew(t, OpenLocal(t), "user", load, anHour).Get(t.Context(), "k")); got != want {
			t.Errorf("got %v, want %v", got, want)
		}
	}
}

type node struct {
	Name     string
	Parent   *node
	Children []*node
}

// MarshalJSON starts a new encoder at each node, so none of them sees a cycle.
func (n *node) MarshalJSON() ([]byte, error) {
	return json.Marshal(map[string]any{"Name": n.Name, "Parent": n.Parent, "Children": n.Children})
}

func TestValues_CycleStaysLocal(t *testing.T) {
	root := &node{Name: "root"}
	root.Children = []*node{{Name: "child", Parent: root}}
	load, calls := counting(root)
	for _, hooks := range []cache.Hooks[string, *node]{{}, {Codec: cache.NewCodec[*node]("json", json.Marshal, json.Unmarshal)}} {
		calls.Store(0)
		in := OpenPeer(t, NewNamespace(t))
		c := NewCache(t, in, load, anHour, hooks)
		for range 2 {
			if got := Must(c.Get(t.Context(), "k")); got == root || got.Children[0].Parent != got {
				t.Errorf("got %+v, want a copy with the same cycle", got)
			}
			AwaitIdle(t, in.Client)
		}
		isReport := func(f cache.Finding) bool { return strings.Contains(f.What, "refers to itself") }
		if calls.Load() != 1 || !slices.ContainsFunc(in.Client.Check(t.Context()), isReport) {
			t.Errorf("%d loads, and the findings %v", calls.Load(), in.Client.Check(t.Context()))
		}
		MustBe(t, MustNew(t, in.Client, "only", nil, anHour, hooks).Set(t.Context(), "k", root), cache.ErrCodec)
	}
}

// Without a bus, only the placeholder shows that another process has invalidated the key, and loaded it again.
func TestValues_ConsistentReadVerifiesALocalValue(t *testing.T) {
	var secret atomic.Value
	load := cache.Single(func(context.Context, int) (list, error) { return list{Secret: secret.Load().(string)}, nil })
	config := Patient(cache.Config{Namespace: NewNamespace(t), Heartbeat: cache.Off})
	open := func() *cache.Cache[int, list] {
		return MustNew(t, Open(t, redistest.Shared(t).Client(t), config), "list", load, anHour)
	}
	reader, writer := open(), open()
	for _, want := range []string{"old", "new"} {
		secret.Store(want)
		MustDo(t, writer.Invalidate(t.Context(), 1))
		for _, c := range []*cache.Cache[int, list]{writer, reader} {
			if got := Must(c.Get(cache.Consistent(t.Context()), 1)); got.Secret != want {
				t.Errorf("got %q, want %q", got.Secret, want)
			}
			AwaitIdle(t, c.Client())
		}
	}
}

// A key whose values survive again must return to Redis, although its readers keep extending the placeholder.
func TestValues_PreservedValueReplacesThePlaceholder(t *testing.T) {
	var secret atomic.Value
	secret.Store("x")
	load := cache.Single(func(context.Context, int) (list, error) { return list{Secret: secret.Load().(string)}, nil })
	namespace := NewNamespace(t)
	for i, want := range []cache.Tier{cache.TierLoader, cache.TierLoader, cache.TierRedis} {
		in := OpenPeer(t, namespace)
		if r := Must(NewCache(t, in, load, anHour).GetResult(t.Context(), 1)); r.Tier != want {
			t.Errorf("process %d read from %v, want %v", i, r.Tier, want)
		}
		AwaitIdle(t, in.Client)
		secret.Store("")
	}
}

func TestValues_OnlyCopyIsRefusedOnlyForALoss(t *testing.T) {
	type session struct {
		Values map[string]any
		Roles  []string `json:",omitempty"`
		Raw    json.RawMessage
		Since  time.Time
		Token  string `json:"-"`
		Memo   string `json:"-" nearside:"transient"`
	}
	InFakeTimeInBothModes(t, func(t *testing.T, client *cache.Client) {
		ctx := t.Context()
		c := MustNew[string, session](t, client, "session", nil, cache.Granting(time.Hour))
		harmless := session{Values: map[string]any{"user": 7, "score": 1.5, "tags": []string{"a"}}, Roles: []string{}, Raw: []byte(`{ "a": "<" }`), Since: time.Now(), Memo: "x"}
		MustDo(t, c.Set(ctx, "k", harmless))
		if got := Must(c.Get(ctx, "k")); got.Values["user"] != json.Number("7") || got.Values["score"] != 1.5 || got.Memo != "" {
			t.Errorf("got %+v", got)
		}
		for _, lossy := range []session{{Token: "x"}, {Roles: []string{"\xff"}}, {Values: map[string]any{"at": time.Now()}}} {
			MustBe(t, c.Set(ctx, "set", lossy), cache.ErrCodec)
			_, err := c.Add(ctx, "added", lossy)
			MustBe(t, err, cache.ErrCodec)
			_, err = c.Replace(ctx, "k", lossy)
			MustBe(t, err, cache.ErrCodec)
		}
	})
}

// Extend would store the missing payload of a placeholder as a value.
func TestValues_ConditionalWritesRefuseAPlaceholder(t *testing.T) {
	in, ctx := OpenPeer(t, NewNamespace(t)), t.Context()
	c := NewCache[int, list](t, in, nil, anHour)
	Must(c.Fetch(ctx, 1, func(context.Context) (list, error) { return list{Secret: "x"}, nil }))
	AwaitIdle(t, in.Client)
	_, err := c.Extend(ctx, 1, time.Now().Add(time.Minute))
	MustBe(t, err, cache.ErrCodec)
	Outcome(t, false)(c.Add(ctx, 1, list{}))
	if got := Must(c.Get(cache.Consistent(ctx), 1)); got.Secret != "x" {
		t.Errorf("got %+v", got)
	}
}
