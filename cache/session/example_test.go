package session_test

import (
	"log"
	"net/http"

	"github.com/go-nearside/nearside/cache/session"
)

func ExampleNewMiddleware() {
	middleware, err := session.NewMiddleware(session.Options{Domain: "example.com", Secure: true})
	if err != nil {
		log.Fatal(err)
	}
	http.Handle("/", middleware(http.NotFoundHandler()))
}
