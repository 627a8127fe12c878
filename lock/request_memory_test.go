package lock_test

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/lock"
)

func TestRequest_NotUsedAfterReturn(t *testing.T) {
	server := redistest.Shared(t)
	l := newLocker(t, server.Client(t), lock.Options{Namespace: server.Prefix(t), RenewEvery: 20 * time.Millisecond})
	request := redistest.NewRequest(t, t.Context())
	lease, err := l.Acquire(request, request.Param("invoices"))
	is(t, err, nil)
	request.End()
	until := lease.ValidUntil()
	redistest.Eventually(t, "a renewal", func() bool { return lease.ValidUntil().After(until) })
	if lease.Name() != "invoices" {
		t.Errorf("Name = %q", lease.Name())
	}
	mustRelease(t, lease)

	flight, err := lock.NewFlight[string](l)
	is(t, err, nil)
	ctx, cancel := context.WithCancel(t.Context())
	request, ended := redistest.NewRequest(t, ctx), make(chan struct{})
	_, err = flight.Do(request, request.Param("report"), func(context.Context) (string, error) {
		cancel()
		<-ended
		return "", nil
	})
	request.End()
	close(ended)
	is(t, err, context.Canceled)
	is(t, l.Close(), nil)
}

func TestFlight_LogsLostFields(t *testing.T) {
	type user struct {
		Hash string `json:"-"`
	}
	server := redistest.Shared(t)
	var log redistest.Log
	flight, err := lock.NewFlight[user](newLocker(t, server.Client(t), lock.Options{Namespace: server.Prefix(t), Logger: slog.New(slog.NewTextHandler(&log, nil))}))
	is(t, err, nil)
	for range 2 {
		_, err := flight.Do(t.Context(), "user", func(context.Context) (user, error) { return user{"secret"}, nil })
		is(t, err, nil)
	}
	if log.Count("JSON changes .Hash") != 1 {
		t.Errorf("want one warning, got %q", &log)
	}
}
