package frameworks

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"testing"
	"time"

	"github.com/gin-gonic/gin"
	"github.com/gofiber/fiber/v3"

	"github.com/go-nearside/nearside/cache"
)

func TestFiber_ParamAsKey(t *testing.T) {
	users := newInstance(t, newService(t), func(_ context.Context, id string) (string, error) {
		time.Sleep(time.Millisecond) // query latency
		return "user " + id, nil
	}, cache.Resilient(time.Second))
	app := fiber.New()
	app.Get("/users/:id", func(c fiber.Ctx) error {
		user, err := users.Get(c.Context(), c.Params("id"))
		if err != nil {
			return err
		}
		return c.SendString(user)
	})
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	go app.Listener(listener, fiber.ListenConfig{DisableStartupMessage: true})
	defer app.Shutdown()
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 8}}
	defer client.CloseIdleConnections()

	const refreshes = 100
	deadline := time.Now().Add(30 * time.Second)
	concurrently(8, func(n int) {
		for ; !t.Failed() && (n%100 != 0 || users.Stats().Refreshes < refreshes); n++ {
			id := strconv.Itoa(100 + n%50)
			response, err := client.Get("http://" + listener.Addr().String() + "/users/" + id)
			if err != nil {
				t.Error(err)
				return
			}
			body, err := io.ReadAll(response.Body)
			response.Body.Close()
			if string(body) != "user "+id {
				t.Errorf("user %s: got %q, %v", id, body, err)
			}
			if time.Now().After(deadline) {
				t.Errorf("fewer than %d refreshes", refreshes)
			}
		}
	})
}

// The race detector reports any use of the context after gin has recycled it.
func TestGin_PooledContext(t *testing.T) {
	users := newInstance(t, newService(t), func(ctx context.Context, id string) (string, error) {
		return fmt.Sprint(ctx.Value("request"), id), nil
	}, hour)
	gin.SetMode(gin.ReleaseMode)
	for _, fallback := range []bool{false, true} {
		router := gin.New()
		router.ContextWithFallback = fallback
		router.GET("/:id", func(c *gin.Context) {
			c.Set("request", c.Param("id"))
			user, err := users.Get(c, c.Param("id"))
			c.String(http.StatusOK, "%s %v", user, err)
		})
		concurrently(4, func(worker int) {
			for n := range 100 {
				id, response := fmt.Sprintf("%v-%d-%d", fallback, worker, n), httptest.NewRecorder()
				router.ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/"+id, nil))
				if got := response.Body.String(); got != id+id+" <nil>" {
					t.Errorf("%s: got %q", id, got)
				}
			}
		})
	}
}
