package ratelimit_test

import (
	"errors"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/ratelimit"
)

func TestRequest_NotUsedAfterReturn(t *testing.T) {
	server := redistest.Shared(t)
	l := newLimiter(t, server.Client(t), ratelimit.Options{Namespace: server.Prefix(t), Budget: ample.Budget})
	request := redistest.NewRequest(t, t.Context())
	limits := []ratelimit.Limit{ratelimit.PerHour(1).Named(request.Param("plan"))}
	r, err := l.Allow(request, request.Param("ada"), limits...)
	request.End()
	clear(limits)
	if err := errors.Join(err, l.GiveBack(t.Context(), r)); err != nil || !r.Allowed {
		t.Fatal(r, err)
	}
	if r := allow(t, l, "ada", 1, ratelimit.PerHour(1).Named("plan")); !r.Allowed {
		t.Errorf("the refund went to another limit: %+v", r)
	}
}
