package cachetest_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/cachetest"
)

// This example tests a handler during a Redis outage. In a real test, t is the *testing.T.
func Example() {
	t, done := exampleTest()
	defer done()

	redis := cachetest.NewRedis(t)
	rows := cachetest.NewSource(map[string]string{"42": "Ada"})
	users, err := cache.New(redis.Open(cache.Config{}), "user", rows.Load, cache.Policy{TTL: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	handler := func(w http.ResponseWriter, r *http.Request) { // the code under test
		name, err := users.Get(r.Context(), r.FormValue("id"))
		fmt.Fprint(w, name, " ", err)
	}

	get := func() string {
		answer := httptest.NewRecorder()
		handler(answer, httptest.NewRequest("GET", "/user?id=42", nil))
		return answer.Body.String()
	}
	fmt.Println(get(), get(), "loads:", rows.Loads("42"))

	redis.Down() // connections are refused immediately
	rows.Put("42", "Ada Lovelace")
	fmt.Println(users.Invalidate(context.Background(), "42") != nil)
	fmt.Println(get())
	// Output:
	// Ada <nil> Ada <nil> loads: 1
	// true
	// Ada Lovelace <nil>
}
