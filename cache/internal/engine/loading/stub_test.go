package loading_test

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	. "github.com/go-nearside/nearside/cache/internal/enginetest"
)

// proof is what a result has shown about its loader.
type proof struct{ works, loadsRows bool }

func proofOf[V any](t *testing.T, w *World, value V, options ...Option) proof {
	loads := Loading(func(context.Context, string) (V, error) { return value, nil })
	c := w.Cache(append([]Option{loads}, options...)...)
	out := load(t, t.Context(), c, c.Loader, "k")
	fill, _, err := c.Entries.Encode(out.At(0).Row)
	if err == nil {
		c.Runner.NoteDecoded(out.At(0), fill.Entry)
	}
	return proof{c.Runner.LoaderWorks(), c.Runner.LoadsRows()}
}

func TestLoad_OnlyANonzeroLiveObjectIsARow(t *testing.T) {
	for object, isRow := range map[*int]bool{nil: false, new(int): true} {
		Run(t, func(t *testing.T, w *World) {
			c := w.Cache(Loading(func(context.Context, string) (*int, error) { return object, nil }), LocalOnly)
			load(t, t.Context(), c, c.Loader, "k")
			Equal(t, "the loader has returned a row", c.Runner.LoadsRows(), isRow)
		})
	}
}

func TestLoad_OnlyDataProvesThatALoaderWorks(t *testing.T) {
	type node struct {
		Next  *node
		Names []string
	}
	cyclic := new(node)
	cyclic.Next = cyclic

	Run(t, func(t *testing.T, w *World) {
		Equal(t, "a string", proofOf(t, w, "v").works, true)
		Equal(t, "an empty string", proofOf(t, w, "").works, false)
		Equal(t, "a struct of empty fields", proofOf(t, w, &node{Next: new(node), Names: []string{}}).works, false)
		Equal(t, "a nested element", proofOf(t, w, &node{Next: &node{Names: []string{""}}}).works, true)
		Equal(t, "a cycle of empty fields", proofOf(t, w, cyclic).works, false)
		Equal(t, "a live object", proofOf(t, w, "", LocalOnly).works, true)

		c := w.Cache()
		load(t, t.Context(), c, c.Loader, "missing")
		load(t, t.Context(), c, Batch(func(context.Context, []base.Key) loading.Loaded {
			return loading.Loaded{Results: []loading.Result{{Row: NewRow("k", "v")}}}
		}), "k")
		Equal(t, "a missing row, or the value of a Fetch", c.Runner.LoaderWorks(), false)
	})
}

var logger = slog.New(slog.NewJSONHandler(io.Discard, nil))

// account has a custom encoding that stores only its balance.
type account struct {
	balance atomic.Int64
	opened  time.Time
}

func newAccount(balance int64) *account {
	a := &account{opened: time.Now()}
	a.balance.Store(balance)
	return a
}

func (a *account) MarshalJSON() ([]byte, error) { return json.Marshal(a.balance.Load()) }

func (a *account) UnmarshalJSON(data []byte) error {
	var balance int64
	err := json.Unmarshal(data, &balance)
	a.balance.Store(balance)
	return err
}

// cart has a decoder that calls its constructor.
type cart struct {
	Items []string
	log   *slog.Logger
	limit int
}

func newCart(items ...string) *cart { return &cart{Items: items, log: logger, limit: 50} }

func (c *cart) UnmarshalJSON(data []byte) error {
	type fields cart
	*c = *newCart()
	return json.Unmarshal(data, (*fields)(c))
}

// page has a decoder that sets a default.
type page struct{ Size int }

func (p *page) UnmarshalJSON([]byte) error {
	p.Size = 20
	return nil
}

func TestLoad_OnlyWhatTheCodecStoresIsARow(t *testing.T) {
	type session struct {
		ID      string
		Created time.Time
		Log     *slog.Logger `json:"-"`
		log     *slog.Logger
	}
	type document struct {
		Data  json.RawMessage // nil is decoded as "null"
		limit int
	}
	stub, loader := proof{works: true}, proof{works: true, loadsRows: true}
	transient := func(s *Setup) { s.Values.Transient = []string{".Created"} }

	Run(t, func(t *testing.T, w *World) {
		Equal(t, "a row", proofOf(t, w, session{ID: "other", log: logger}), loader)
		Equal(t, "the key and a dependency", proofOf(t, w, session{ID: "k", log: logger}), stub)
		Equal(t, "an omitted dependency", proofOf(t, w, session{Log: logger}), stub)
		Equal(t, "an unexported default", proofOf(t, w, document{limit: 5}), stub)
		Equal(t, "a time", proofOf(t, w, session{Created: time.Now()}), loader)
		Equal(t, "a transient time", proofOf(t, w, session{Created: time.Now()}, transient), stub)
		Equal(t, "a custom encoding", proofOf(t, w, newAccount(1)), loader)
		Equal(t, "a default that it drops", proofOf(t, w, newAccount(0)), stub)
		Equal(t, "a decoder that calls the constructor", proofOf(t, w, newCart("item")), loader)
		Equal(t, "the defaults that it restores", proofOf(t, w, newCart()), stub)
		Equal(t, "a default of the decoder alone", proofOf(t, w, page{}), proof{})
	})
}
