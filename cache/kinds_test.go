package cache_test

import (
	"context"
	"errors"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

type textCache = cache.Cache[string, string]

// callsOf returns a call of each method of a cache that can fail. Those that write use the key "k" and the value V2.
func callsOf(ctx context.Context, c *textCache) map[string]func() error {
	deadline := time.Now().Add(time.Minute)
	value := func(context.Context) (string, error) { return V2, nil }
	timedValue := func(context.Context) (string, time.Time, error) { return V2, deadline, nil }
	values := func(context.Context, []string) (map[string]string, error) { return map[string]string{"k": V2}, nil }
	return map[string]func() error{
		"Get":            func() error { return errorOf(c.Get(ctx, "k")) },
		"GetResult":      func() error { return errorOf(c.GetResult(ctx, "k")) },
		"GetCached":      func() error { return errorOf(c.GetCached(ctx, "k")) },
		"GetMany":        func() error { return errorOf(c.GetMany(ctx, []string{"k"})) },
		"Fetch":          func() error { return errorOf(c.Fetch(ctx, "k", value)) },
		"FetchUntil":     func() error { return errorOf(c.FetchUntil(ctx, "k", timedValue)) },
		"FetchMany":      func() error { return errorOf(c.FetchMany(ctx, []string{"k"}, values)) },
		"Set":            func() error { return c.Set(ctx, "k", V2) },
		"SetUntil":       func() error { return c.SetUntil(ctx, "k", V2, deadline) },
		"SetMany":        func() error { return c.SetMany(ctx, map[string]string{"k": V2}) },
		"Update":         func() error { return errorOf(c.Update(ctx, "k", value)) },
		"Add":            func() error { return errorOf(c.Add(ctx, "k", V2)) },
		"AddUntil":       func() error { return errorOf(c.AddUntil(ctx, "k", V2, deadline)) },
		"AddMany":        func() error { return c.AddMany(ctx, map[string]string{"k": V2}) },
		"Replace":        func() error { return errorOf(c.Replace(ctx, "k", V2)) },
		"ReplaceUntil":   func() error { return errorOf(c.ReplaceUntil(ctx, "k", V2, deadline)) },
		"Extend":         func() error { return errorOf(c.Extend(ctx, "k", deadline)) },
		"Take":           func() error { return errorOf(c.Take(ctx, "k")) },
		"Invalidate":     func() error { return c.Invalidate(ctx, "k") },
		"InvalidateText": func() error { return c.InvalidateText(ctx, "k") },
		"InvalidateAll":  func() error { return c.InvalidateAll(ctx) },
		"SetMode":        func() error { return c.SetMode(cache.ModeOn) },
		"Close":          c.Close,
	}
}

func errorOf[T any](_ T, err error) error { return err }

// documentedSupport returns the table in the comment of Cache, by method and then by column.
func documentedSupport(t *testing.T) map[string]map[string]string {
	comment, _, _ := strings.Cut(string(Must(os.ReadFile("cache.go"))), "\ntype Cache[")
	var rows [][]string
	for line := range strings.Lines(comment) {
		if text, ok := strings.CutPrefix(line, "//\t"); ok {
			rows = append(rows, regexp.MustCompile(` {2,}`).Split(strings.TrimRight(text, "\n"), -1))
		}
	}
	if len(rows) < 2 {
		t.Fatal("the comment of Cache has no table")
	}

	table := map[string]map[string]string{}
	for _, row := range rows[1:] {
		cells := map[string]string{}
		for i := 1; i < len(row); i++ {
			cells[rows[0][i]] = row[i]
		}
		for method := range strings.FieldsSeq(row[0]) {
			table[method] = cells
		}
	}
	return table
}

// cacheKind is a cache and the columns of the table that apply to it.
type cacheKind struct {
	columns   []string
	hasLoader bool
	policy    cache.Policy
}

// support returns the most restrictive of a method's cells. A method without a row is supported.
func (k cacheKind) support(t *testing.T, cells map[string]string) string {
	if cells == nil {
		return "yes"
	}
	order := []string{"yes", "deletes", "no"}
	worst := 0
	for _, column := range k.columns {
		i := slices.Index(order, cells[column])
		if i < 0 {
			t.Fatalf("the column %q has the cell %q", column, cells[column])
		}
		worst = max(worst, i)
	}
	return order[worst]
}

// open returns such a cache, in which the key "k" has the value V1.
func (k cacheKind) open(t *testing.T, client *cache.Client) *textCache {
	var loader cache.Loader[string, string]
	if k.hasLoader {
		loader = cache.Single(func(context.Context, string) (string, error) { return V1, nil })
	}
	k.policy.TTL = time.Hour
	c := Must(cache.New(client, t.Name(), loader, k.policy))
	if k.policy.Authoritative {
		MustDo(t, c.Set(t.Context(), "k", V1))
	} else {
		Must(c.Fetch(t.Context(), "k", func(context.Context) (string, error) { return V1, nil }))
	}
	AwaitIdle(t, client)
	return c
}

func TestCache_SupportsTheMethodsInItsTable(t *testing.T) {
	table := documentedSupport(t)
	kinds := map[string]cacheKind{
		"loader":                 {[]string{"loader"}, true, cache.Policy{}},
		"no loader":              {[]string{"no loader"}, false, cache.Policy{}},
		"authoritative":          {[]string{"Authoritative"}, false, cache.Policy{Authoritative: true}},
		"live":                   {[]string{"LocalOnly"}, true, cache.Policy{LocalOnly: true}},
		"live without loader":    {[]string{"LocalOnly"}, false, cache.Policy{LocalOnly: true}},
		"tracked":                {[]string{"TrackDependencies"}, true, cache.Policy{TrackDependencies: true}},
		"tracked without loader": {[]string{"TrackDependencies"}, false, cache.Policy{TrackDependencies: true}},
		"live and tracked":       {[]string{"LocalOnly", "TrackDependencies"}, true, cache.Policy{LocalOnly: true, TrackDependencies: true}},
	}
	local := Must(cache.OpenLocal(cache.Config{}))
	defer local.Close()
	shared := NewWorld(t).Instance(t, WithHeartbeat(SlowHeartbeat))
	shared.AwaitLive(t)

	for store, client := range map[string]*cache.Client{"memory": local, "redis": shared.Client} {
		for name, kind := range kinds {
			for method := range callsOf(t.Context(), new(textCache)) {
				t.Run(store+"/"+name+"/"+method, func(t *testing.T) {
					checkSupport(t, kind.open(t, client), method, kind.support(t, table[method]))
				})
			}
		}
	}
}

func checkSupport(t *testing.T, c *textCache, method, support string) {
	defer c.Close()
	err := callsOf(t.Context(), c)[method]()
	cached, cachedErr := c.GetCached(t.Context(), "k")

	switch support {
	case "yes":
		writes := method == "Update" || strings.HasPrefix(method, "Replace") || strings.HasPrefix(method, "Set") && method != "SetMode"
		if err != nil || writes && cached != V2 {
			t.Errorf("got %v, and then %q, %v", err, cached, cachedErr)
		}
	case "deletes":
		var want error
		if method != "Update" {
			want = cache.ErrNotKept
		}
		if !errors.Is(err, want) || cachedErr != cache.ErrNotCached {
			t.Errorf("got %v, and then %q, %v; want %v and no entry", err, cached, cachedErr, want)
		}
	case "no":
		if _, refused := errors.AsType[*cache.ConfigError](err); !refused || cached != V1 {
			t.Errorf("got %v, and then %q, %v; want a ConfigError and the old value", err, cached, cachedErr)
		}
	}
}

// A new method must get a call, so that the table cannot omit one that some kind refuses.
func TestCache_TableCoversEveryMethodThatCanFail(t *testing.T) {
	calls := callsOf(t.Context(), new(textCache))
	for method := range reflect.TypeFor[*textCache]().Methods() {
		canFail := slices.Contains(slices.Collect(method.Type.Outs()), reflect.TypeFor[error]())
		if canFail && calls[method.Name] == nil {
			t.Errorf("%s is not called", method.Name)
		}
	}
	for method := range documentedSupport(t) {
		if calls[method] == nil {
			t.Errorf("the table has the unknown method %s", method)
		}
	}
}
