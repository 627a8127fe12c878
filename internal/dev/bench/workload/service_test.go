package main

import (
	"sync"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestService_CountsStaleReads(t *testing.T) {
	defer func() { load = product }()
	s := service{instances: 1, rate: 2_000, writes: 0.2, cold: true}
	uncached := func(string, int) peer { return peer{get: load, invalidate: func(int64) {}} }
	neverInvalidated := func(string, int) peer {
		var rows sync.Map
		get := func(id int64) Product {
			p, _ := rows.LoadOrStore(id, load(id))
			return p.(Product)
		}
		return peer{get: get, invalidate: func(int64) {}}
	}
	addr := redistest.Start(t).Addr()
	if r := s.measure(addr, addr, uncached, time.Second); r.Stale != 0 || r.Queries < 1_500 || r.Queries > 1_700 {
		t.Errorf("without a cache: %+v, want no stale reads and a query for each of about 1,600 reads", r)
	}
	if r := s.measure(addr, addr, neverInvalidated, time.Second); r.Stale == 0 {
		t.Errorf("with a cache that ignores invalidations: %+v, want stale reads", r)
	}
}
