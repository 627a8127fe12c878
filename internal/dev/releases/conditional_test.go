package main

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// shareOtherKindsOfData checks that a release reads the results of conditional writes, and that those and live objects
// follow its invalidations.
func (f *fleet) shareOtherKindsOfData(release string) {
	t, ctx := f.t, f.t.Context()
	open := func(loader cache.Loader[string, string], policy cache.Policy) *cache.Cache[string, string] {
		client, err := cache.Open(f.redis.Client(t), fleetConfig())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { client.Close() })
		c, err := cache.New(client, "row", loader, policy)
		if err != nil {
			t.Fatal(err)
		}
		redistest.Eventually(t, "the bus is live", client.Bus().Live)
		return c
	}
	older := f.start(release)
	expect := func(want string) {
		t.Helper()
		redistest.Eventually(t, release+" reads "+want, func() bool {
			got, err := older.call("get token")
			return got == want || err != nil && strings.Contains(err.Error(), want)
		})
	}
	mustReport := func(want bool) func(bool, error) {
		return func(got bool, err error) {
			t.Helper()
			if got != want || err != nil {
				t.Fatalf("applied %v, %v; want %v", got, err, want)
			}
		}
	}
	tokens := open(nil, cache.Policy{TTL: time.Hour, Authoritative: true})
	mustReport(true)(tokens.AddUntil(ctx, "token", "added", time.Now().Add(time.Minute)))
	expect("added")
	mustReport(true)(tokens.Replace(ctx, "token", "replaced"))
	expect("replaced")
	_, err := tokens.Take(ctx, "token")
	mustReport(true)(true, err)
	expect("not found")
	mustReport(true)(tokens.Add(ctx, "token", "again"))
	_, err = older.call("write token row")
	mustReport(true)(true, err)
	mustReport(false)(tokens.Replace(ctx, "token", "revived"))

	live := open(cache.Single(func(ctx context.Context, key string) (string, error) {
		return f.source.Admin().Get(ctx, "row:"+key).Result()
	}), cache.Policy{TTL: time.Hour, LocalOnly: true})
	for _, want := range []string{"v1", "v2"} {
		_, writeErr := older.call("write token %s", want)
		if got, err := live.Get(cache.Consistent(ctx), "token"); got != want || errors.Join(writeErr, err) != nil {
			t.Errorf("the live object is %q, %v; want %s", got, errors.Join(writeErr, err), want)
		}
		expect(want) // it must not take the placeholder for a value
	}
	older.in.Close()
	if err := older.cmd.Wait(); err != nil {
		t.Errorf("%s: %v, and it logged %s", release, err, older.log)
	}
}
