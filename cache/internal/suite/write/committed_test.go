package write

import (
	"context"
	"errors"
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

func TestCommitted_ReportsWhetherTheWriteOfAnUpdateSucceeded(t *testing.T) {
	w, ctx := NewWorld(t), t.Context()
	healthy := MustNew[string, float64](t, OpenLocal(t), "prices", nil, cache.Policy{TTL: time.Hour})
	cutOff, _, disconnect := w.CutOff(t)
	disconnect()
	canceled, cancel := context.WithCancel(ctx)
	cancel()

	update := func(ctx context.Context, key string, value float64, failure error) error {
		_, err := healthy.Update(ctx, key, func(context.Context) (float64, error) { return value, failure })
		return err
	}
	_, unconfirmed := cutOff.Update(ctx, "k", func(context.Context) (string, error) { return V1, nil })
	_, noFunction := healthy.Update(ctx, "k", nil)
	_, fetched := healthy.Fetch(ctx, "other", func(context.Context) (float64, error) { return 0, unconfirmed })
	errDatabase := errors.New("the database is down")

	for name, test := range map[string]struct {
		err       error
		wraps     error // nil if that does not matter
		committed bool
	}{
		"stored":                     {update(ctx, "k", 1, nil), nil, true},
		"Redis is down":              {unconfirmed, cache.ErrUnconfirmed, true},
		"wrapped by the caller":      {fmt.Errorf("rename: %w", unconfirmed), cache.ErrUnconfirmed, true},
		"the codec fails":            {update(ctx, "k", math.NaN(), nil), cache.ErrCodec, true},
		"the write fails":            {update(ctx, "k", 1, errDatabase), errDatabase, false},
		"it fails with another's":    {update(ctx, "k", 1, unconfirmed), cache.ErrUnconfirmed, false},
		"canceled before the write":  {update(canceled, "k", 1, nil), context.Canceled, false},
		"the key is invalid":         {update(ctx, "", 1, nil), cache.ErrBadKey, false},
		"joined with a failure":      {errors.Join(unconfirmed, errDatabase), cache.ErrUnconfirmed, false},
		"joined with its like":       {errors.Join(unconfirmed, unconfirmed), cache.ErrUnconfirmed, true},
		"a loader fails with it":     {fetched, cache.ErrUnconfirmed, false},
		"it wraps nothing":           {&cache.PanicError{Value: 1}, nil, false},
		"there is no function":       {noFunction, nil, false},
		"the error is not an Update": {cutOff.Invalidate(ctx, "k"), cache.ErrUnconfirmed, false},
	} {
		if test.wraps != nil && !errors.Is(test.err, test.wraps) {
			t.Errorf("%s: %v does not wrap %v", name, test.err, test.wraps)
		}
		if got := cache.Committed(test.err); got != test.committed {
			t.Errorf("%s: Committed(%v) is %t", name, test.err, got)
		}
	}
}
