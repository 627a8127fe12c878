package main

import (
	"errors"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/tables"
)

// ping is the least that a request can do to ask Redis for new invalidations.
func ping(j job) (worker, error) {
	rdb := dial(j.addr)
	return worker{close: func() { rdb.Close() }, op: func(*rand.Rand) error { return rdb.Ping(ctx).Err() }}, nil
}

// emptyRequest passes a GET through the middleware to a handler that does nothing.
func emptyRequest(j job) (w worker, err error) {
	set, err := tables.Open("redis://"+j.addr, cache.Config{ReadBudget: timeout, WriteBudget: timeout})
	if err != nil {
		return w, err
	}
	tables.Wrap(set, "product", func(id int64) (Product, error) { return product(id), nil }, tables.Key("products", "id"))
	if err := set.Start(ctx, nil); err != nil {
		return w, errors.Join(err, set.Close())
	}

	handler := set.Middleware(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	response, request := httptest.NewRecorder(), httptest.NewRequest("GET", "/", nil)
	return worker{
		op: func(*rand.Rand) error {
			handler.ServeHTTP(response, request)
			return nil
		},
		count: func() uint64 { return set.Client().Stats().RoundTrips },
		close: func() { set.Close() },
	}, nil
}
