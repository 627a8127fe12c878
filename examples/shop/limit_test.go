package main

import (
	"net/http"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// TestHTTP_QuotaIsSharedByInstances checks that a client has one quota across all instances, and that health
// checks are exempt.
func TestHTTP_QuotaIsSharedByInstances(t *testing.T) {
	url := "redis://" + redistest.Shared(t).Addr()
	a, b := startLimited(t, url, "", 5), startLimited(t, url, "", 5)
	refused := 0
	for range 10 {
		for _, s := range []*shop{a, b} {
			switch answer := s.must(t, http.MethodGet, "/products/1", ""); answer.status {
			case http.StatusOK:
			case http.StatusTooManyRequests:
				refused++
			default:
				t.Errorf("%+v", answer)
			}
			if answer := s.must(t, http.MethodGet, "/healthz", ""); answer.status != http.StatusOK {
				t.Errorf("%+v", answer)
			}
		}
	}
	if refused < 10 {
		t.Errorf("%d of 20 requests were refused, want most of 15", refused)
	}
}
