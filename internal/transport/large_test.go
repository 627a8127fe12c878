package transport_test

import (
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/transport"
)

// TestLarge_DetectedAfterOneTimeout checks that one timeout is enough to detect a large value, and that no
// concurrent caller suffers more than that one.
func TestLarge_DetectedAfterOneTimeout(t *testing.T) {
	redistest.Slow(t)
	server := redistest.Start(t)
	proxy := redistest.NewProxy(t, server.Addr())
	proxy.Speed(2e8)
	c := open(t, server.Client(t, func(o *redis.Options) { o.Addr = proxy.Addr() }), 300*time.Millisecond)
	fill(t, server.Admin(), "k", 20)
	if err := server.Admin().Set(t.Context(), "huge", strings.Repeat("x", 20<<20), 0).Err(); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Get(t.Context(), "k0"); err != nil {
		t.Fatal(err)
	}
	var found atomic.Bool
	var callers sync.WaitGroup
	for n := range 20 {
		key := "k" + string(rune('0'+n%10))
		callers.Go(func() {
			late := 0
			for !found.Load() {
				_, err := c.Get(t.Context(), key)
				if transport.Classify(err) == transport.Timeout {
					late++
				} else if err != nil {
					t.Errorf("%s: %v", key, err)
				}
			}
			if late > 1 {
				t.Errorf("caller %d got no answer %d times", n, late)
			}
		})
	}
	late := 0
	for {
		_, err := c.Get(t.Context(), "huge")
		if errors.Is(err, transport.ErrTooLarge) {
			break
		}
		if late++; transport.Classify(err) != transport.Timeout || late > 100 {
			t.Errorf("read %d of the large value: %v", late, err)
			break
		}
	}
	found.Store(true)
	callers.Wait()
	if late != 1 {
		t.Errorf("the large value was detected after %d timeouts", late)
	}
	checkOpenBreakers(t, c, 0, "after a large value")
}
