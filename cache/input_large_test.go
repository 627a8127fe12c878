package cache_test

import (
	"context"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// TestInput_RefusingLargeInputIsCheap checks that a request with a huge key costs neither memory nor log space.
func TestInput_RefusingLargeInputIsCheap(t *testing.T) {
	type composite struct {
		Tenant int
		Name   string
	}
	huge, ctx, client, policy := strings.Repeat("\x00%", 8<<20), t.Context(), OpenLocal(t), cache.Policy{TTL: time.Hour}
	texts := MustNew(t, client, "text", LoadText[string], policy)
	composites := MustNew(t, client, "composite", LoadText[composite], policy)
	numbers := MustNew(t, client, "number", LoadText[int], policy)
	index := Must(cache.NewIndex(numbers, "name", func(context.Context, string) (int, error) { return 1, nil }, func(string) string { return "" }))
	errorOf := func(_ any, err error) error { return err }
	for name, refuse := range map[string]func() error{
		"Get":                  func() error { return errorOf(texts.Get(ctx, huge)) },
		"GetMany":              func() error { return errorOf(texts.GetMany(ctx, []string{huge, huge[1:]})) },
		"Set":                  func() error { return texts.Set(ctx, huge, "") },
		"SetMany":              func() error { return texts.SetMany(ctx, map[string]string{huge: ""}) },
		"Add":                  func() error { return errorOf(texts.Add(ctx, huge, "")) },
		"Invalidate":           func() error { return texts.Invalidate(ctx, huge) },
		"InvalidateText":       func() error { return numbers.InvalidateText(ctx, huge) },
		"Look":                 func() error { return composites.Look(ctx, huge).Error },
		"composite Get":        func() error { return errorOf(composites.Get(ctx, composite{1, huge})) },
		"composite GetMany":    func() error { return errorOf(composites.GetMany(ctx, []composite{{1, huge}})) },
		"composite Invalidate": func() error { return composites.Invalidate(ctx, composite{1, huge}) },
		"index":                func() error { return errorOf(index.Get(ctx, huge)) },
		"tag":                  func() error { return client.InvalidateTags(ctx, huge) },
		"name":                 func() error { return errorOf(cache.New(client, huge, LoadText[int], policy)) },
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		err := refuse()
		if err == nil || len(err.Error()) > 600 {
			t.Errorf("%s: %.700v", name, err)
		}
		runtime.ReadMemStats(&after)
		if allocated := after.TotalAlloc - before.TotalAlloc; allocated >= uint64(len(huge)) {
			t.Errorf("%s allocated %d bytes", name, allocated)
		}
	}
}
