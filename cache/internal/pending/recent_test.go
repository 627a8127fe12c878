package pending

import (
	"fmt"
	"testing"
	"time"
)

const second = int64(time.Second)

func TestRecent_StaysWithinItsLimit(t *testing.T) {
	const limit = 64
	for name, step := range map[string]int64{"spread out": second / 1000, "simultaneous": 0} {
		var r recentWrites
		now := second
		r.add(everything, now, 1, limit)
		for i := range 10 * limit {
			now += step
			r.add(fmt.Sprint(i), now, int64(i), limit)
			if len(r.keys) > limit {
				t.Fatalf("%s: %d keys are remembered", name, len(r.keys))
			}
		}

		keys, forgot := r.takeAll(now)
		if _, ok := keys[everything]; !ok || forgot.at == 0 {
			t.Errorf("%s: everything is remembered: %t; forgot %+v", name, ok, forgot)
		}
		for i := range 10 * limit {
			if _, ok := keys[fmt.Sprint(i)]; !ok && int64(i) > forgot.cutoff {
				t.Errorf("%s: write %d is neither remembered nor covered by %+v", name, i, forgot)
			}
		}
		if step > 0 && len(keys) < limit*3/4 {
			t.Errorf("%s: only %d keys are left", name, len(keys))
		}
	}
}

func TestRecent_ForgetsNothingWithoutNeed(t *testing.T) {
	var r recentWrites
	r.hear("old", second, 2)
	now := second + int64(recentFor)
	r.hear("a", now, 2)
	r.hear("b", now, 2) // replaces the expired key
	r.hear("a", now, 2) // needs no room
	if keys, forgot := r.takeAll(now); len(keys) != 2 || forgot.at != 0 {
		t.Errorf("has %v, forgot %+v", keys, forgot)
	}
}

func TestRecent_OverflowExpiresLikeAWrite(t *testing.T) {
	var r recentWrites
	r.hear("a", second, 1)
	r.hear("b", second, 1)
	if _, forgot := r.takeAll(second + int64(recentFor)); forgot.at != 0 {
		t.Errorf("forgot %+v", forgot)
	}
}

func TestRecent_CombinesTheCutoffsOfAKey(t *testing.T) {
	for name, test := range map[string]struct {
		key        string
		pause      time.Duration
		next, want int64
	}{
		"a later write":                   {"a", 0, 20, 20},
		"a late confirmation":             {"a", 0, 5, 10},
		"a Set that ties with a delete":   {"a", 0, 9, 9},
		"the earlier one has expired":     {"a", recentFor, 5, 5},
		"a lower epoch":                   {everything, 0, 9, 10},
		"an epoch that Redis did not get": {everything, 0, 0, 0},
	} {
		var r recentWrites
		r.add(test.key, second, 10, 9)
		r.add(test.key, second+int64(test.pause), test.next, 9)
		if got := r.keys[test.key].cutoff; got != test.want {
			t.Errorf("%s: cutoff %d, want %d", name, got, test.want)
		}
	}
}
