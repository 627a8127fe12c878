package inspect_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/cache/inspect"
)

func TestDropButton_AnyKeyRoundTrips(t *testing.T) {
	hidden, newline := regexp.MustCompile(`type="hidden" name="(\w+)" value="([^"]*)"`), regexp.MustCompile(`\r\n|\r|\n`)
	synctest.Test(t, func(t *testing.T) {
		s, options := newService(t, cachetest.NewRedis(t), cachetest.NewSource(map[int64]product{})), inspect.Options{Drop: true}
		for _, key := range []string{"a\nb", "a\rb", "\x00", "\xff", " a+b %0A ", hostile, strings.Repeat("\n", cache.MaxKeyBytes)} {
			if err := s.names.Set(t.Context(), key, "cached"); err != nil {
				t.Fatal(err)
			}
			_, page := s.ask(t, options, true, "cache=name&key="+url.QueryEscape(key), nil)
			if !strings.Contains(page, fmt.Sprint("pid ", os.Getpid())) {
				t.Error("the page does not name its process")
			}
			form := url.Values{"drop": {"key"}}
			for _, field := range hidden.FindAllStringSubmatch(page, -1) { // normalized as a browser does
				form.Add(field[1], strings.ToValidUTF8(newline.ReplaceAllString(html.UnescapeString(field[2]), "\r\n"), "\uFFFD"))
			}
			status, _ := s.ask(t, options, true, "", form)
			if _, err := s.names.GetCached(t.Context(), key); status != http.StatusOK || !errors.Is(err, cache.ErrNotCached) {
				t.Errorf("key %.20q: status %d, then GetCached returned %v", key, status, err)
			}
		}
		if status, _ := s.ask(t, options, false, "cache=name&escaped=key&key=%25zz", nil); status != http.StatusBadRequest {
			t.Errorf("an invalid escape got status %d", status)
		}
	})
}

func TestKey_ListsDependencies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, cachetest.NewRedis(t), cachetest.NewSource(map[int64]product{}))
		pages, err := cache.New(s.client, "page", cache.Single(func(ctx context.Context, _ string) (string, error) {
			_, err := s.names.GetMany(ctx, []string{"a&b", hostile})
			return "text", err
		}), cache.Policy{TTL: time.Minute, TrackDependencies: true})
		if err == nil {
			_, err = pages.Get(t.Context(), "k")
		}
		synctest.Wait()
		if err := errors.Join(err, s.names.Invalidate(t.Context(), "a&b")); err != nil {
			t.Fatal(err)
		}
		type dependency struct {
			Cache, Key string
			Current    bool
		}
		var got struct {
			Redis struct{ Dependencies []dependency }
		}
		_, body := s.ask(t, inspect.Options{}, false, "cache=page&key=k", nil)
		if err := json.Unmarshal([]byte(body), &got); err != nil {
			t.Fatal(err)
		}
		list := got.Redis.Dependencies
		if len(list) != 2 || !slices.Contains(list, dependency{"name", "a&b", false}) || !slices.Contains(list, dependency{"name", hostile, true}) {
			t.Errorf("dependencies: %+v", list)
		}
		_, page := s.ask(t, inspect.Options{}, true, "cache=page&key=k", nil)
		if !strings.Contains(page, `href="?cache=name&amp;key=a%26b"`) || !strings.Contains(page, "changed or gone") || strings.Contains(page, hostile) {
			t.Errorf("the page does not link to the changed entry, or does not escape a key:\n%s", page)
		}
	})
}
