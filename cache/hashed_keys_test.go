package cache_test

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/inspect"
)

const secret = "bearer-s3cr3t"

func hashed(s *setup) { s.policy.HashKeys = true }

func TestHashKeys_SecretAppearsNowhere(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		i, ctx := w.liveInstance(t, hashed), t.Context()
		digest := fmt.Sprintf("hashed:%x", sha256.Sum256([]byte(secret)))
		mustShowDigest := func(where, text string) {
			t.Helper()
			if strings.Contains(text, secret) || !strings.Contains(text, digest) {
				t.Errorf("%s: %s", where, text)
			}
		}
		messages := i.rdb.PSubscribe(ctx, "*")
		must(messages.Receive(ctx))
		mustDo(t, i.Set(ctx, secret, v1))
		mustShowDigest("message", must(messages.ReceiveMessage(ctx)).Payload)
		mustDo(t, messages.Close())
		mustShowDigest("keys", fmt.Sprint(i.rdb.Keys(ctx, "*").Val()))
		mustShowDigest("entry", w.raw(t, i, secret))

		handler := inspect.Handler(i.client, inspect.Options{Drop: true})
		for _, accept := range []string{"text/html", "application/json"} {
			for _, key := range []string{secret, digest} {
				for _, method := range []string{"GET", "POST"} {
					mustDo(t, i.Set(ctx, secret, v1))
					form := "drop=key&cache=users&key=" + key
					page, r := httptest.NewRecorder(), httptest.NewRequest(method, "/?"+form, strings.NewReader(form))
					r.Header = map[string][]string{"Accept": {accept}, "Content-Type": {"application/x-www-form-urlencoded"}}
					handler.ServeHTTP(page, r)
					mustShowDigest("page", page.Body.String())
					if _, err := i.GetCached(ctx, secret); (err != nil) != (method == "POST") {
						t.Errorf("after %s with %s: %v", method, key, err)
					}
				}
			}
		}

		failure := errors.New("the source is down")
		w.fail(failure)
		index := must(cache.NewIndex(w.instance(t).Cache, "token", w.byValue, strings.Clone, cache.IndexHooks[string]{HashKeys: true}))
		w.fake.Down()
		for name, call := range map[string]func() error{
			"Get":     func() error { _, err := i.Get(ctx, secret); return err },
			"GetMany": func() error { _, err := i.GetMany(ctx, []string{secret, secret + "2"}); return err },
			"KeyErrors": func() error {
				_, err := i.FetchMany(ctx, []string{secret}, func(context.Context, []string) (map[string]string, error) {
					return nil, &cache.KeyErrors[string]{ByKey: map[string]error{secret: failure}}
				})
				return err
			},
			"bypassed":       func() error { _, err := i.GetMany(cache.Bypass(ctx), []string{secret}); return err },
			"Index.Get":      func() error { _, err := index.Get(ctx, secret); return err },
			"Index.GetMany":  func() error { _, err := index.GetMany(ctx, []string{secret}); return err },
			"Set":            func() error { return i.Set(ctx, secret, v1) },
			"SetMany":        func() error { return i.SetMany(ctx, map[string]string{secret: v1}) },
			"Add":            func() error { _, err := i.Add(ctx, secret, v1); return err },
			"Invalidate":     func() error { return i.Invalidate(ctx, secret) },
			"InvalidateText": func() error { return i.InvalidateText(ctx, secret) },
			"Update": func() error {
				_, err := i.Update(ctx, secret, func(context.Context) (string, error) { return "", failure })
				return err
			},
		} {
			mustShowDigest(name, fmt.Sprint(call()))
		}
	})
}

func TestHashKeys_LongKeysAreInvalidatedEverywhere(t *testing.T) {
	inFakeWorld(t, func(t *testing.T, w *world) {
		a, b, key := w.liveInstance(t, hashed), w.liveInstance(t, hashed), strings.Repeat("x", 4*cache.MaxKeyBytes)
		for _, value := range []string{v1, v2} {
			w.change(t, b, key, value)
			time.Sleep(time.Millisecond)
			a.mustGetFrom(t, key, value, cache.TierLoader)
			a.client.Idle(t)
			a.mustGetFrom(t, key, value, cache.TierLocal)
		}
		_, err := a.Get(t.Context(), "")
		mustBe(t, err, cache.ErrBadKey)
	})
}
