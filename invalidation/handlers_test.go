package invalidation

import (
	"fmt"
	"runtime"
	"slices"
	"testing"
)

func TestSubscribe_CostDoesNotGrowWithOtherNames(t *testing.T) {
	const names, maxBytesEach = 10_000, 1000
	var b Bus
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for n := range names {
		b.Subscribe(fmt.Sprint(n), Handler{Inline: true})
	}
	runtime.ReadMemStats(&after)

	if each := (after.TotalAlloc - before.TotalAlloc) / names; each > maxBytesEach {
		t.Errorf("a subscription allocates %d bytes", each)
	}
	if n := len(b.handlers.named("7")); n != 1 {
		t.Errorf("a message visits %d subscriptions", n)
	}
}

func TestGap_ReachesHandlersInSubscriptionOrder(t *testing.T) {
	b := Bus{health: Health{Gaps: map[string]uint64{}}}
	var order []int
	var stops []func()
	for n, name := range []string{"b", "a", "b", "c", "a", "d"} {
		stops = append(stops, b.Subscribe(name, Handler{Inline: true, Gap: func(string) { order = append(order, n) }}))
	}
	stops[2]()
	stops[3]()
	stops[3]()

	b.gap(CauseMissing)
	if !slices.Equal(order, []int{0, 1, 4, 5}) || len(b.handlers.byName) != 3 {
		t.Errorf("order %v, %d names", order, len(b.handlers.byName))
	}
}
