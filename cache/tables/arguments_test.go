package tables_test

import (
	"context"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/cache/tables"
	"github.com/go-nearside/nearside/internal/dev/anyvalue"
)

// search has one of each kind that an argument can have.
type search struct {
	ID     *int8
	Names  []string
	Groups [][]bool
	Labels map[string]*bool
	Extra  any
	Next   *search
	raw    []byte //lint:ignore U1000 package anyvalue sets it
}

// The original returns its arguments, so a caller that gets another's result sees that. Each caller then overwrites both.
func TestWrap_SharesAResultOnlyBetweenEqualArgumentsAndIgnoresLaterChanges(t *testing.T) {
	for seed := range uint64(3) {
		inWorld(t, func(t *testing.T, w *world) {
			set := w.newSet(cache.Config{})
			echo := tables.Wrap(set, "echo", func(_ context.Context, s *search, rest ...*string) (*search, []*string, error) {
				w.queries.Add(1)
				return s, rest, nil
			}, anyUser)
			w.start(set)

			type input struct {
				Search search
				Rest   []*string
			}
			var earlier []input
			random := rand.New(rand.NewPCG(seed, 0))
			for range 400 {
				from := random.Uint64N(250)
				passed, want := anyvalue.New[input](from), anyvalue.New[input](from)
				wantQueries := int64(1)
				if slices.ContainsFunc(earlier, func(e input) bool { return reflect.DeepEqual(e, want) }) {
					wantQueries = 0
				}
				earlier = append(earlier, want)

				var got *search
				var rest []*string
				queries := w.counting(func() { got, rest, _ = echo(t.Context(), &passed.Search, passed.Rest...) })
				if !reflect.DeepEqual(input{*got, rest}, want) || queries != wantQueries {
					t.Fatalf("seed %d, input %d: got %+v with %d queries, want %+v with %d", seed, from, got, queries, want, wantQueries)
				}
				anyvalue.Overwrite(&passed)
				anyvalue.Overwrite(got)
				anyvalue.Overwrite(&rest)
			}
			if n := cachetest.Verify(t, set.Client()); int64(n) != w.queries.Load()/2 {
				t.Errorf("compared %d entries, with %d queries in all", n, w.queries.Load())
			}
		})
	}
}

// The load outlives its first caller, which then reuses its argument.
func TestWrap_ALoadIgnoresWhatItsCallerChangesAfterLeaving(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		get := tables.Wrap(set, "get", func(ctx context.Context, id *int64) (*user, error) {
			time.Sleep(time.Second)
			return w.byID(ctx, *id)
		}, tables.Key("users", "id"))
		w.start(set)

		var callers sync.WaitGroup
		callers.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
			defer cancel()
			id := int64(1)
			if _, err := get(ctx, &id); err != context.DeadlineExceeded {
				t.Errorf("the first caller got %v", err)
			}
			id = 2
		})
		synctest.Wait()
		if u, _ := get(t.Context(), new(int64(1))); u.ID != 1 || w.queries.Load() != 1 {
			t.Errorf("got %+v with %d queries", u, w.queries.Load())
		}
		callers.Wait()
	})
}

func TestWrap_TakesAnyNumberOfArguments(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		get := tables.Wrap(set, "get", func(_, _ string, _ bool, _ int, team int64) ([]*user, error) { return w.ofTeam(team) }, tables.Key("users", "team_id").Arg(5))
		w.start(set)
		read := func() { _, _ = get("a", "b", true, 4, 7) }
		if first, second := w.counting(read), w.counting(read); first != 1 || second != 0 {
			t.Errorf("%d and %d queries", first, second)
		}
		w.commit(set, 3, &user{ID: 3, Team: 7})
		if users, _ := get("a", "b", true, 4, 7); len(users) != 2 {
			t.Errorf("got %v", users)
		}
	})
}

// A hit would leave the total unset.
func TestWrap_DoesNotCacheACallThatModifiesItsArguments(t *testing.T) {
	type page struct{ Total int }
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		list := tables.Wrap(set, "list", func(p *page) ([]*user, error) {
			p.Total = 2
			return w.ofTeam(7)
		}, anyUser)
		w.start(set)
		for _, want := range []int64{2, 1, 1} {
			var p page
			if n := w.counting(func() { _, _ = list(&p) }); n != want || p.Total != 2 {
				t.Errorf("%+v with %d queries, want %d", p, n, want)
			}
		}
		if got := findings(set); !strings.Contains(got, "it modifies its arguments") {
			t.Error(got)
		}
	})
}

func TestWrap_CallsTheOriginalForArgumentsWithoutAValue(t *testing.T) {
	cycle := &search{}
	cycle.Next = cycle
	for want, argument := range map[string]any{
		"exceed 32768 bytes":           make([]int, 1<<20),
		"its arguments exceed":         cycle,
		"an interface holds a *sql.Tx": new(sql.Tx),
		"it is a function":             []any{func() {}},
	} {
		inWorld(t, func(t *testing.T, w *world) {
			set := w.newSet(cache.Config{})
			get := tables.Wrap(set, "get", func(any) ([]*user, error) { return w.ofTeam(7) }, anyUser)
			w.start(set)
			for range 2 {
				if n := w.counting(func() { _, _ = get(argument) }); n != 1 {
					t.Errorf("%s: %d queries", want, n)
				}
			}
			if got := findings(set); !strings.Contains(got, want) {
				t.Errorf("got %s, want %q", got, want)
			}
		})
	}
}

func TestWrap_KeepsArgumentsAsLongAsTheirEntry(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		get := tables.Wrap(set, "get", func(names []string) (*user, error) { return w.byName(names[0]) }, anyUser)
		w.start(set)
		w.counting(func() { _, _ = get([]string{"ada"}) })

		const calls, size = 400, 20_000
		before := liveHeap()
		for i := range calls {
			_, _ = get([]string{fmt.Sprint(i, strings.Repeat("x", size))}) // no such user, so no entry
		}
		synctest.Wait()
		for cycles := 0; liveHeap()-before > calls*size/4; cycles++ { // cleanups run in the background
			if cycles == 1000 {
				t.Fatalf("%d bytes are retained", liveHeap()-before)
			}
		}
		if n := w.counting(func() { _, _ = get([]string{"ada"}) }); n != 0 {
			t.Errorf("%d queries after a collection", n)
		}
	})
}

func liveHeap() int64 {
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

func TestVerify_NamesTheFieldsOfAFilterThatAreSet(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		set := w.newSet(cache.Config{})
		find := tables.Wrap(set, "find", w.find, tables.Table("teams"))
		w.start(set)
		_, _ = find(&filter{Team: new(int64(7)), IDs: []int64{1, 2}})
		w.rename("eve")
		f := &failures{TB: t}
		cachetest.Verify(f, set.Client())
		if !strings.Contains(f.text, `"({IDs:[1,2] Team:7})"`) {
			t.Error(f.text)
		}
	})
}
