package frameworks

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/gin-gonic/gin"

	"github.com/go-nearside/nearside/ratelimit"
	"github.com/go-nearside/nearside/ratelimit/httplimit"
)

// ginLimit adapts the result of httplimit.New. Pass it to Use, or to a route.
func ginLimit(limit func(http.Handler) http.Handler) gin.HandlerFunc {
	return func(c *gin.Context) {
		allowed := false
		limit(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			allowed = true
			c.Request = r
			c.Next()
		})).ServeHTTP(c.Writer, c.Request)
		if !allowed {
			c.Abort() // the response has been written
		}
	}
}

func TestGin_RateLimit(t *testing.T) {
	limiter, err := ratelimit.NewLocal("api", ratelimit.Options{})
	must(t, err)
	defer limiter.Close()
	limit, err := httplimit.New(limiter, httplimit.Options{Limits: []ratelimit.Limit{ratelimit.Per(20, 15*time.Minute)}})
	must(t, err)

	gin.SetMode(gin.ReleaseMode)
	router := gin.New()
	router.Use(ginLimit(limit))
	served := 0
	router.GET("/", ginLimit(limit), func(*gin.Context) { served++ })
	var w *httptest.ResponseRecorder
	for range 30 {
		w = httptest.NewRecorder()
		router.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/", nil))
	}
	if served != 20 || w.Code != http.StatusTooManyRequests || w.Header().Get("Retry-After") == "" {
		t.Errorf("%d requests were served; the last got %d with %v", served, w.Code, w.Header())
	}
}
