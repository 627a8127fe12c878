package cachetest_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

type product struct {
	Name  string
	Price int
}

// failures records the errors of Verify.
type failures struct {
	testing.TB
	text string
}

func (f *failures) Errorf(format string, args ...any) { f.text += fmt.Sprintf(format+"\n", args...) }

func verify(t *testing.T, client *cache.Client) (compared int, problems string) {
	f := &failures{TB: t}
	return cachetest.Verify(f, client), f.text
}

func newProducts(t *testing.T, client *cache.Client, policy cache.Policy) (*cache.Cache[int, product], *cachetest.Source[int, product]) {
	rows := cachetest.NewSource(map[int]product{1: {"a", 1}, 2: {"b", 2}, 3: {"c", 3}})
	products, err := cache.New(client, "prod*ucts", rows.Load, policy)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := products.GetMany(t.Context(), []int{1, 2, 3, 4}); err != nil {
		t.Fatal(err)
	}
	return products, rows
}

func TestVerify_FindsEveryWriteWithoutAnInvalidation(t *testing.T) {
	for name, policy := range map[string]cache.Policy{
		"both tiers":   {TTL: time.Hour},
		"only Redis":   {TTL: time.Hour, LocalTTL: cache.Off},
		"live objects": {TTL: time.Hour, LocalOnly: true},
		"hashed keys":  {TTL: time.Hour, HashKeys: true},
		"short TTL":    {TTL: time.Second},
		"no Redis":     {TTL: time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client := cachetest.NewRedis(t).Open(cache.Config{})
				if name == "no Redis" {
					client, _ = cache.OpenLocal(cache.Config{})
					defer client.Close()
				}
				_, rows := newProducts(t, client, policy)
				if n, problems := verify(t, client); n != 4 || problems != "" {
					t.Fatalf("before the writes: %d keys, %s", n, problems)
				}

				rows.Put(1, product{"a", 9})
				rows.Delete(2)
				rows.Put(4, product{"d", 4})
				want := `cachetest: cache "prod*ucts" is stale for the key 1: the row was changed in .Price
cachetest: cache "prod*ucts" is stale for the key 2: the row was deleted
cachetest: cache "prod*ucts" is stale for the key 4: the row was inserted
`
				if _, problems := verify(t, client); problems != want {
					t.Errorf("got\n%swant\n%s", problems, want)
				}
				if _, problems := verify(t, client); problems != "" {
					t.Errorf("reported twice: %s", problems)
				}
			})
		})
	}
}

func TestVerify_WaitsForAnInvalidationOnItsWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := cachetest.NewRedis(t).Open(cache.Config{})
		products, rows := newProducts(t, client, cache.Policy{TTL: time.Hour})
		rows.Put(1, product{"a", 9})
		time.AfterFunc(time.Second, func() { _ = products.Invalidate(context.Background(), 1) })
		if _, problems := verify(t, client); problems != "" {
			t.Error(problems)
		}
	})
}

func TestVerify_ReportsAFailingLoader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := cachetest.NewRedis(t).Open(cache.Config{})
		_, rows := newProducts(t, client, cache.Policy{TTL: time.Hour})
		rows.Fail(errors.New("no database"))
		_, problems := verify(t, client)
		if want := "cannot reload the key 3: no database"; !strings.Contains(problems, want) {
			t.Errorf("got\n%swant %s", problems, want)
		}
		if _, problems := verify(t, nil); problems == "" {
			t.Error("a nil client has passed")
		}
	})
}

func TestVerifyRequests_NamesTheRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := cachetest.NewRedis(t).Open(cache.Config{})
		_, rows := newProducts(t, client, cache.Policy{TTL: time.Hour})
		f := &failures{TB: t}
		handler := cachetest.VerifyRequests(client, f.Errorf, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodDelete {
				rows.Delete(3)
			}
		}))
		for _, method := range []string{"GET", "DELETE", "GET"} {
			handler.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(method, "/products/3?token=secret", nil))
		}
		if want := "cachetest: after DELETE /products/3: cache \"prod*ucts\" is stale for the key 3: the row was deleted\n"; f.text != want {
			t.Errorf("got %q", f.text)
		}
	})
}

// A handler may call its own server, or keep a WebSocket open.
func TestVerifyRequests_LetsRequestsOverlap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := cachetest.NewRedis(t).Open(cache.Config{})
		_, rows := newProducts(t, client, cache.Policy{TTL: time.Hour})
		f := &failures{TB: t}
		var handler http.Handler
		handler = cachetest.VerifyRequests(client, f.Errorf, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodDelete {
				rows.Delete(3)
				handler.ServeHTTP(w, httptest.NewRequest("GET", "/inner", nil))
			}
		}))
		handler.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("DELETE", "/outer", nil))
		if !strings.HasPrefix(f.text, "cachetest: after GET /inner or DELETE /outer: ") || strings.Count(f.text, "\n") != 1 {
			t.Errorf("got %q", f.text)
		}
	})
}

func TestVerify_FindsTheKeysOnEveryNodeOfACluster(t *testing.T) {
	redistest.Slow(t)
	client, err := cache.Open(redistest.StartCluster(t).Client(t), cache.Config{ReadBudget: time.Minute, WriteBudget: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	products, _ := newProducts(t, client, cache.Policy{TTL: time.Hour, NegativeTTL: time.Hour, LocalTTL: cache.Off})
	const keys = 30
	for key := range keys {
		_, _ = products.Get(t.Context(), key)
	}
	redistest.Eventually(t, "all keys are compared", func() bool { return cachetest.Verify(t, client) == keys })
}
