package cache_test

import (
	"context"
	"errors"
	"os"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// manualTable returns the cells of the table in docs/errors.md that begins with a text, without links and code marks.
func manualTable(t *testing.T, start string) (rows [][]string) {
	page := string(Must(os.ReadFile("../docs/errors.md")))
	at := strings.Index(page, start)
	if at < 0 {
		t.Fatalf("docs/errors.md has no table that begins with %q", start)
	}
	table, _, _ := strings.Cut(page[at:], "\n\n")
	table = regexp.MustCompile("[`[]|\\]\\([^)]*\\)").ReplaceAllString(table, "")
	for line := range strings.Lines(table) {
		if !strings.HasPrefix(line, "|---") {
			rows = append(rows, regexp.MustCompile(` ?\| `).Split(strings.TrimRight(line, " |\n"), -1)[1:])
		}
	}
	return rows
}

func TestManual_HasTheMethodsOfTheComment(t *testing.T) {
	rows := manualTable(t, "| Methods |")
	manual := map[string]map[string]string{}
	for _, row := range rows[1:] {
		cells := map[string]string{}
		for i := 1; i < len(row); i++ {
			cells[rows[0][i]] = row[i]
		}
		for method := range strings.SplitSeq(row[0], ", ") {
			manual[method] = cells
		}
	}
	if comment := documentedSupport(t); !reflect.DeepEqual(manual, comment) {
		t.Errorf("docs/errors.md has\n%v\nbut the comment of Cache has\n%v", manual, comment)
	}
}

// The comments of InTx, Bypass and Set, and the second table of kinds in docs/errors.md, promise these results.
func TestKinds_InTransactionsAndUnderBypass(t *testing.T) {
	kinds := map[string]struct {
		cacheKind
		getErr        error
		getTier       cache.Tier // without an error
		afterSet      error      // of GetCached
		added         bool
		addIsRefused  bool
		removesAtOnce bool
	}{
		"loader":        {cacheKind: cacheKind{hasLoader: true}, getTier: cache.TierLoader, afterSet: cache.ErrNotCached},
		"no loader":     {getErr: cache.ErrNotCached, afterSet: cache.ErrNotCached, addIsRefused: true},
		"authoritative": {cacheKind: cacheKind{policy: cache.Policy{Authoritative: true}}, getTier: cache.TierRedis, added: true, removesAtOnce: true},
	}
	scopes := map[string]func(context.Context) (context.Context, func() error){
		"InTx": cache.InTx,
		"Bypass": func(ctx context.Context) (context.Context, func() error) {
			return cache.Bypass(ctx), func() error { return nil }
		},
	}
	shared := NewWorld(t).Instance(t, WithHeartbeat(SlowHeartbeat))
	shared.AwaitLive(t)

	for name, kind := range kinds {
		for scope, begin := range scopes {
			t.Run(name+"/"+scope, func(t *testing.T) {
				c := kind.open(t, shared.Client)
				ctx, finish := begin(t.Context())
				if r, err := c.GetResult(ctx, "k"); !errors.Is(err, kind.getErr) || err == nil && r.Tier != kind.getTier {
					t.Errorf("Get: %v from tier %s, want %v from tier %s", err, r.Tier, kind.getErr, kind.getTier)
				}
				added, err := c.AddUntil(ctx, "new", V2, time.Now().Add(time.Minute))
				if _, refused := errors.AsType[*cache.ConfigError](err); added != kind.added || refused != kind.addIsRefused {
					t.Errorf("Add: %v, %v", added, err)
				}
				MustDo(t, c.Set(ctx, "k", V2))
				MustDo(t, finish())
				if v, err := c.GetCached(t.Context(), "k"); !errors.Is(err, kind.afterSet) || err == nil && v != V2 {
					t.Errorf("after Set: %q, %v; want %v", v, err, kind.afterSet)
				}
			})
		}
		t.Run(name+"/Invalidate", func(t *testing.T) {
			c := kind.open(t, shared.Client)
			ctx, finish := cache.InTx(t.Context())
			MustDo(t, c.Invalidate(ctx, "k"))
			if _, err := c.GetCached(t.Context(), "k"); errors.Is(err, cache.ErrNotCached) != kind.removesAtOnce {
				t.Errorf("before finish: %v", err)
			}
			MustDo(t, finish())
			if _, err := c.GetCached(t.Context(), "k"); !errors.Is(err, cache.ErrNotCached) {
				t.Errorf("after finish: %v", err)
			}
		})
	}
}
