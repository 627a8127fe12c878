package loading_test

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"math/big"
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
		c.Runner.NoteEncoded(out.At(0), &fill)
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

// cart has a decoder that calls its constructor, and an encoding that is never blank.
type cart struct {
	Items []string
	Size  int `json:"-"`
	log   *slog.Logger
	limit int
}

func newCart(items ...string) *cart { return &cart{Items: items, Size: 20, log: logger, limit: 50} }

func (c *cart) MarshalJSON() ([]byte, error) {
	return json.Marshal(struct {
		Version int
		Items   []string
	}{2, c.Items})
}

func (c *cart) UnmarshalJSON(data []byte) error {
	type fields cart
	*c = *newCart()
	return json.Unmarshal(data, (*fields)(c))
}

// basket is a cart without exported fields.
type basket struct {
	items []string
	limit int
}

type basketJSON struct {
	Updated time.Time
	Items   []string
}

func newBasket(items ...string) basket { return basket{items: items, limit: 50} }

func (b basket) MarshalJSON() ([]byte, error) {
	return json.Marshal(basketJSON{Items: b.items})
}

func (b *basket) UnmarshalJSON(data []byte) error {
	var stored basketJSON
	err := json.Unmarshal(data, &stored)
	*b = newBasket(stored.Items...)
	return err
}

// draft has an encoding that drops its exported field.
type draft struct{ Limit int }

func (draft) MarshalJSON() ([]byte, error) { return []byte("{}"), nil }

// page has a decoder that sets a default.
type page struct{ Size int }

func (p *page) UnmarshalJSON([]byte) error {
	p.Size = 20
	return nil
}

// framed adds a byte to each payload, which then is not JSON.
func framed(s *Setup) {
	encode, decode := s.Values.Encode, s.Values.Decode
	s.Values.Encode = func(row *base.Row) ([]byte, error) {
		payload, err := encode(row)
		return append(payload, 0), err
	}
	s.Values.Decode = func(row *base.Row, payload []byte) error { return decode(row, payload[:len(payload)-1]) }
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
		Equal(t, "an exported default that it drops", proofOf(t, w, draft{Limit: 50}), stub)
		Equal(t, "a decoder that calls the constructor", proofOf(t, w, newCart("item")), loader)
		Equal(t, "the defaults that it restores", proofOf(t, w, newCart()), stub)
		Equal(t, "only unexported fields", proofOf(t, w, newBasket("item")), loader)
		Equal(t, "only unexported defaults", proofOf(t, w, newBasket()), stub)
		Equal(t, "unexported defaults in a field", proofOf(t, w, struct{ Basket *basket }{new(newBasket())}), stub)
		Equal(t, "unexported defaults in another format", proofOf(t, w, newBasket(), framed), stub)
		Equal(t, "an exported field in that format", proofOf(t, w, newCart("item"), framed), loader)
		Equal(t, "a time in that format", proofOf(t, w, time.Now(), framed), loader)
		Equal(t, "a big number", proofOf(t, w, big.NewRat(1, 3)), loader)
		Equal(t, "a big zero", proofOf(t, w, big.NewRat(0, 1)), stub)
		Equal(t, "a default of the decoder alone", proofOf(t, w, page{}), proof{})
	})
}
