package feed_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/go-nearside/nearside/invalidation/feed"
)

func TestTags_UnknownOldValue(t *testing.T) {
	text := func(r feed.Row) ([]string, error) {
		category, err := r.Text("category")
		return []string{category}, err
	}
	lookup := func(r feed.Row) ([]string, error) {
		if category, ok := r.Lookup("category"); ok {
			return []string{category}, nil
		}
		return nil, nil
	}
	columns, key := []string{"id", "category"}, []string{"id"}
	inserted := feed.NewRow(columns, [][]byte{[]byte("1"), []byte("toys")})
	updated, deleted := inserted.Updated(key), feed.NewRow(columns, [][]byte{[]byte("1"), nil}).Updated(key)
	for name, tc := range map[string]struct {
		rule                 func(feed.Row) ([]string, error)
		onUpdate, onDeletion bool // all tags are invalidated
	}{
		"Text":   {text, true, true},
		"Lookup": {lookup, true, true},
		"Lookup that ignores absence": {func(r feed.Row) ([]string, error) {
			category, _ := r.Lookup("category")
			return []string{"category:" + category}, nil
		}, true, true},
		"key read but not returned": {func(r feed.Row) ([]string, error) {
			r.Lookup("id")
			return lookup(r)
		}, true, true},
		"tag for the row": {func(r feed.Row) ([]string, error) {
			id, err := r.Text("id")
			tags, _ := lookup(r)
			return append(tags, id), err
		}, false, false},
		"constant":              {func(feed.Row) ([]string, error) { return []string{"all"}, nil }, false, false},
		"Immutable":             {func(r feed.Row) ([]string, error) { return text(r.Immutable("category")) }, false, true},
		"Immutable with Lookup": {func(r feed.Row) ([]string, error) { return lookup(r.Immutable("category")) }, false, true},
	} {
		t.Run(name, func(t *testing.T) {
			for i, want := range []bool{false, tc.onUpdate, tc.onDeletion} {
				client := openLocal(t)
				f, sink := startSink(t, func(f *feed.Feed) { feed.Tags(f, "rows", client, tc.rule) })
				deliver(t, sink, []feed.Row{inserted, updated, deleted}[i])
				found := fmt.Sprint(client.Check(t.Context()))
				if whole := f.Stats().Whole > 0; whole != want || strings.Contains(found, "ALTER TABLE rows REPLICA IDENTITY FULL") != want {
					t.Errorf("row %d: all tags invalidated: %v, want %v; findings: %s", i, whole, want, found)
				}
			}
		})
	}
}

func TestLazyRow_DecodingErrorIsNotNull(t *testing.T) {
	client := openLocal(t)
	column := "id"
	f, sink := startSink(t, func(f *feed.Feed) {
		feed.Tags(f, "rows", client, func(r feed.Row) ([]string, error) {
			r.Lookup(column)
			return nil, feed.ErrSkip
		})
	})
	row := feed.NewLazyRow([]string{"id", "broken"}, func(i int) ([]byte, error) {
		return []byte("18446744073709551615"), []error{nil, errors.New("undecodable")}[i]
	})
	if id, err := row.Uint64("id"); id != 1<<64-1 || err != nil {
		t.Errorf("Uint64 = %d, %v", id, err)
	}
	for want := range uint64(2) {
		if deliver(t, sink, row); f.Stats().Whole != want {
			t.Errorf("reading %s: %d whole invalidations, want %d", column, f.Stats().Whole, want)
		}
		column = "broken"
	}
}

func TestLookup_OfAColumnThatTheRowLacks(t *testing.T) {
	row := feed.NewRow([]string{"id", "Category"}, [][]byte{[]byte("1"), []byte("toys")})
	for name, tc := range map[string]struct {
		row    feed.Row
		column string
		want   string // the value, or "whole"
	}{
		"another case":           {row.Complete(), "category", "whole"},
		"another case, ignored":  {row.Complete().IgnoreCase(), "category", "toys"},
		"another case, key":      {row.Updated([]string{"ID", "Category"}).IgnoreCase(), "CATEGORY", "toys"},
		"another case, sparse":   {row, "category", "whole"},
		"misspelled":             {row.Complete(), "kind", "whole"},
		"misspelled in update":   {row.Complete().Updated([]string{"id"}), "kind", "whole"},
		"omitted in this row":    {row.Complete("note"), "note", ""},
		"omitted in sparse rows": {row, "note", ""},
	} {
		t.Run(name, func(t *testing.T) {
			client := openLocal(t)
			var got string
			f, sink := startSink(t, func(f *feed.Feed) {
				feed.Tags(f, "rows", client, func(r feed.Row) ([]string, error) {
					id, err := r.Text("id")
					got, _ = r.Lookup(tc.column)
					return []string{id, got}, err
				})
			})
			deliver(t, sink, tc.row)
			if f.Stats().Whole > 0 {
				got = "whole"
			}
			found := fmt.Sprint(client.Check(t.Context()))
			if reported := strings.Contains(found, fmt.Sprintf("there is no column %q", tc.column)); got != tc.want || reported != (got == "whole") {
				t.Errorf("got %q, want %q; findings: %s", got, tc.want, found)
			}
		})
	}
}
