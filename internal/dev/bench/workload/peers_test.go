package main

import (
	"testing"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

func TestPeers_ReturnTheRequestedRows(t *testing.T) {
	for name, open := range peers {
		t.Run(name, func(t *testing.T) {
			p := open(redistest.Start(t).Addr(), 100)
			for range 2 {
				if got := p.get(7); got.SKU != load(7).SKU {
					t.Errorf("got %+v", got)
				}
				if p.getMany != nil && p.getMany([]int64{6, 7, 8}) != 3 {
					t.Error("the batch is incomplete")
				}
			}
		})
	}
}

func TestLRU_CountsHits(t *testing.T) {
	if hits := lruHits([]int64{1, 2, 1, 3, 1, 2}, 2); hits != 2 {
		t.Errorf("got %v hits, want 2", hits)
	}
}
