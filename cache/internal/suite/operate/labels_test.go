package operate

import (
	"context"
	"runtime/pprof"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// A load has its caller's labels, even in a goroutine that previously worked for another caller.
func TestLoader_InheritsProfilerLabels(t *testing.T) {
	w := NewWorld(t)
	var profile strings.Builder
	i := w.Instance(t, func(s *Setup) {
		s.Policy = cache.Policy{TTL: time.Minute}
		s.Loader = func(_ context.Context, keys []string) (map[string]string, error) {
			profile.Reset()
			return map[string]string{keys[0]: V1}, pprof.Lookup("goroutine").WriteTo(&profile, 1)
		}
	})
	for _, route := range []string{"first", "second", "third"} {
		ctx := pprof.WithLabels(t.Context(), pprof.Labels("route", route))
		if _, err := i.Get(ctx, route); err != nil {
			t.Fatal(err)
		}
		AwaitIdle(t, i.Client)
		for _, part := range []string{"(*Runner).start.func", ").resolve"} {
			found := false
			for stack := range strings.SplitSeq(profile.String(), "\n\n") {
				found = found || strings.Contains(stack, part) && strings.Contains(stack, `"route":"`+route+`"`)
			}
			if !found {
				t.Errorf("%s: no goroutine in %s has the label of its caller", route, part)
			}
		}
	}
}
