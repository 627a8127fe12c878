package inspect_test

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/cache/inspect"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

type product struct {
	Name string `json:"name"`
}

const hostile = `<script>alert("1")</script>`

// service is a process with two caches, and a second process.
type service struct {
	redis    *cachetest.Redis
	client   *cache.Client
	products *cache.Cache[int64, product]
	names    *cache.Cache[string, string]
	source   *cachetest.Source[int64, product]
}

func newService(t *testing.T, redis *cachetest.Redis, source *cachetest.Source[int64, product]) *service {
	t.Helper()
	s := &service{redis: redis, client: redis.Open(cache.Config{}), source: source}
	var err error
	if s.products, err = cache.New(s.client, "product", source.Load, cache.Policy{TTL: time.Minute}, cache.Hooks[int64, product]{
		Tags: func(int64, product) []string { return []string{"stock"} },
	}); err != nil {
		t.Fatal(err)
	}
	echo := cache.Single(func(_ context.Context, key string) (string, error) { return "<b>" + key + "</b>", nil })
	if s.names, err = cache.New(s.client, "name", echo, cache.Policy{TTL: time.Minute}); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *service) get(t *testing.T, id int64, want string) {
	t.Helper()
	if p, err := s.products.Get(t.Context(), id); p.Name != want || err != nil {
		t.Fatalf("product %d is %+v, %v; want %s", id, p, err, want)
	}
	synctest.Wait() // wait for the fills
}

// ask sends a request like curl, or like a browser if html is set.
func (s *service) ask(t *testing.T, options inspect.Options, html bool, query string, form url.Values, header ...string) (status int, body string) {
	t.Helper()
	r := httptest.NewRequest(http.MethodGet, "http://service.example/debug/nearside?"+query, nil)
	if form != nil {
		r = httptest.NewRequest(http.MethodPost, "http://service.example/debug/nearside?"+query, strings.NewReader(form.Encode()))
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	if html {
		r.Header.Set("Accept", "text/html,*/*;q=0.8")
	}
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	w := httptest.NewRecorder()
	inspect.Handler(s.client, options).ServeHTTP(w, r)
	return w.Code, w.Body.String()
}

// key is the part of a key's JSON that the tests check.
type key struct {
	Says                []string
	This_process, Redis struct {
		What, Age, Fresh_for string
		Bytes                int
		Value                *product
	}
}

func (s *service) key(t *testing.T, options inspect.Options, query string) (k key) {
	t.Helper()
	status, body := s.ask(t, options, false, query, nil)
	if err := json.Unmarshal([]byte(body), &k); err != nil || status != http.StatusOK {
		t.Fatalf("%s: %d %s, %v", query, status, body, err)
	}
	return k
}

func TestPage_ShowsTheTiersOfAKey(t *testing.T) { synctest.Test(t, whereAKeyIs) }

func whereAKeyIs(t *testing.T) {
	redis := cachetest.NewRedis(t)
	source := cachetest.NewSource(map[int64]product{7: {"old"}})
	here, there := newService(t, redis, source), newService(t, redis, source)
	show := inspect.Options{Values: true}
	if k := here.key(t, show, "cache=product&key=7"); k.This_process.What != "nothing" || k.Redis.What != "nothing" || k.Says[0] != "Get calls the loader." {
		t.Errorf("before it is loaded: %+v", k)
	}
	there.get(t, 7, "old")
	k := here.key(t, show, "cache=product&key=7")
	if k.This_process.What != "nothing" || k.Redis.What != "an entry" || k.Redis.Value == nil || k.Redis.Value.Name != "old" || k.Redis.Bytes <= 32 || k.Says[0] != "Get is served from Redis." {
		t.Errorf("once another process has loaded it: %+v", k)
	}
	here.get(t, 7, "old")
	k = here.key(t, show, "cache=product&key=7")
	if k.This_process.Value == nil || k.This_process.Fresh_for == "" || !strings.HasPrefix(k.Says[0], "Get is served from the local tier") {
		t.Errorf("once it was read here: %+v", k)
	}
	if k := here.key(t, inspect.Options{}, "cache=product&key=7"); k.This_process.Value != nil || k.Redis.Value != nil {
		t.Errorf("values are shown without Options.Values: %+v", k)
	}
	if _, err := here.products.Get(t.Context(), 404); err != cache.ErrNotFound {
		t.Fatal(err)
	}
	synctest.Wait()
	if k := here.key(t, show, "cache=product&key=404"); k.This_process.What != "a negative entry (row not found)" || k.Redis.What != k.This_process.What {
		t.Errorf("a missing row: %+v", k)
	}
	if n := source.Calls(); n != 2 {
		t.Errorf("%d loads, but inspecting must not load", n)
	}
	redis.Down()
	if k := here.key(t, show, "cache=product&key=8"); !strings.Contains(k.Says[0], "Redis is unavailable") {
		t.Errorf("without Redis: %+v", k)
	}
	redis.Up()
}

func TestDropButton_InvalidatesOnlyWhenAllowed(t *testing.T) { synctest.Test(t, dropping) }

func dropping(t *testing.T) {
	redis := cachetest.NewRedis(t)
	source := cachetest.NewSource(map[int64]product{7: {"old"}, 8: {"old"}})
	s := newService(t, redis, source)
	may := inspect.Options{Drop: true}
	fill := func(name string) {
		for id := range int64(2) {
			source.Put(7+id, product{name})
		}
	}
	s.get(t, 7, "old")
	s.get(t, 8, "old")
	fill("new")
	for _, refused := range []struct {
		options inspect.Options
		form    string
		header  []string
		status  int
	}{
		{inspect.Options{}, "drop=key&cache=product&key=7", nil, http.StatusForbidden},
		{may, "drop=key&cache=product&key=7", []string{"Sec-Fetch-Site", "cross-site"}, http.StatusForbidden},
		{may, "drop=key&cache=product&key=7", []string{"Origin", "https://elsewhere.example"}, http.StatusForbidden},
		{may, "drop=key&cache=nothing&key=7", nil, http.StatusNotFound},
		{may, "drop=key&cache=product", nil, http.StatusBadRequest},
		{may, "cache=product&key=7", nil, http.StatusBadRequest},
		{may, "drop=cache&cache=product&key=7", nil, http.StatusBadRequest},
		{may, "drop=tag", nil, http.StatusBadRequest},
		{may, "drop=key&cache=product&key=" + strings.Repeat("x", cache.MaxKeyBytes+1), nil, http.StatusBadRequest},
	} {
		if status, body := s.ask(t, refused.options, false, "", drop(refused.form), refused.header...); status != refused.status || !strings.Contains(body, `"error"`) {
			t.Errorf("%.60s %q: %d %s, want %d", refused.form, refused.header, status, body, refused.status)
		}
	}
	s.get(t, 7, "old")
	if status, body := s.ask(t, may, false, "", drop("drop=key&cache=product&key=7")); status != http.StatusOK {
		t.Errorf("a key: %d %s", status, body)
	}
	s.get(t, 7, "new")
	s.get(t, 8, "old")
	for _, form := range []string{"drop=cache&cache=product", "drop=tag&tag=stock", "drop=everything"} {
		fill(form)
		if status, body := s.ask(t, may, true, "", drop(form), "Sec-Fetch-Site", "same-origin"); status != http.StatusOK {
			t.Errorf("%s: %d %s", form, status, body)
		}
		s.get(t, 7, form)
		s.get(t, 8, form)
	}
}

func drop(form string) url.Values { v, _ := url.ParseQuery(form); return v }

// Dropping everything is a routine step in an incident, and must not undo a revocation.
func TestDrop_EverythingSparesAuthoritativeCaches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, cachetest.NewRedis(t), cachetest.NewSource(map[int64]product{}))
		revoked, err := cache.New[string, bool](s.client, "revoked", nil, cache.Authoritative(time.Hour))
		if err == nil {
			err = revoked.Set(t.Context(), "token", true)
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, step := range []struct {
			form string
			kept bool
		}{{"drop=everything", true}, {"drop=cache&cache=revoked", false}} {
			status, body := s.ask(t, inspect.Options{Drop: true}, false, "", drop(step.form))
			if kept, _ := revoked.Get(t.Context(), "token"); status != http.StatusOK || kept != step.kept || strings.Contains(body, "revoked") == kept {
				t.Errorf("%s: %d %s, and the value was kept: %v", step.form, status, body, kept)
			}
		}
	})
}

func TestPage_RendersEscapedHTML(t *testing.T) { synctest.Test(t, thePageIsForPeople) }

func thePageIsForPeople(t *testing.T) {
	s := newService(t, cachetest.NewRedis(t), cachetest.NewSource(map[int64]product{7: {hostile}}))
	s.get(t, 7, hostile)
	if _, err := s.names.Get(t.Context(), hostile); err != nil {
		t.Fatal(err)
	}
	synctest.Wait()
	for query, want := range map[string]string{
		"":                    "Inspect a key",
		"cache=product":       "LoaderCalls",
		"cache=product&key=7": "Get is served from the local tier",
		"cache=name&key=" + url.QueryEscape(hostile): "Get is served from the local tier",
		"cache=" + url.QueryEscape(hostile):          "unknown cache",
	} {
		_, body := s.ask(t, inspect.Options{Values: true, Drop: true}, true, query, nil)
		if !strings.Contains(body, want) {
			t.Errorf("%q: the page lacks %q: %s", query, want, body)
		}
		if strings.Contains(body, "<script") || strings.Contains(body, "<b>") {
			t.Errorf("%q: the page contains unescaped user input", query)
		}
	}
	if _, body := s.ask(t, inspect.Options{}, true, "", nil); strings.Contains(body, "Drop") {
		t.Error("the read-only page offers invalidation")
	}
	var all struct {
		Namespace string
		Findings  []cache.Finding
		Caches    []struct{ Name string }
	}
	_, body := s.ask(t, inspect.Options{}, false, "", nil)
	if err := json.Unmarshal([]byte(body), &all); err != nil || all.Namespace != "nearside" || len(all.Caches) != 2 || all.Findings == nil {
		t.Errorf("%s, %v", body, err)
	}
}
