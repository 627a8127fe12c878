package ratelimit

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/go-nearside/nearside/internal/option"
)

const (
	// maxLimits is the maximum number of enforced limits in one call, and that of shadow limits.
	maxLimits = 8
	// maxUnnamed is the number of distinct unnamed limits above which they are assumed to be one limit
	// with changing numbers.
	maxUnnamed = 32
)

// CheckLimits returns an error if the limits cannot be used together in one call.
func CheckLimits(limits ...Limit) error {
	enforced, shadow := splitShadow(limits)
	if shadow != nil {
		if err := CheckLimits(shadow...); err != nil || enforced == nil {
			return err
		}
	}
	_, err := appendBuckets(nil, enforced)
	return err
}

func appendBuckets(buckets []bucket, limits []Limit) ([]bucket, error) {
	if len(limits) == 0 || len(limits) > maxLimits {
		return nil, option.Refuse("the number of limits", len(limits), fmt.Sprintf("must be 1 to %d", maxLimits))
	}
	for _, limit := range limits {
		b, err := limit.bucket()
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(buckets, func(other bucket) bool { return other == b || other.slot == limit.Name }) {
			return nil, option.Refuse("the name of a limit", option.Quote(limit.Name), "the call has it twice: name each limit differently with Named")
		}
		buckets = append(buckets, b)
	}
	return buckets, nil
}

// unnamedLimits counts the distinct unnamed limits of a Limiter, up to maxUnnamed+1.
type unnamedLimits struct {
	mu   sync.Mutex              // serializes additions
	seen atomic.Pointer[[]Limit] // copied on write
}

// add records a limit, and reports whether it is the first one too many.
func (u *unnamedLimits) add(limit Limit) (tooMany bool) {
	if _, settled := u.lookUp(limit); settled {
		return false
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	seen, settled := u.lookUp(limit)
	if settled {
		return false
	}
	u.seen.Store(new(append(slices.Clip(seen), limit)))
	return len(seen) == maxUnnamed
}

// lookUp returns the limits so far, and reports whether they include one or are already too many.
func (u *unnamedLimits) lookUp(limit Limit) (seen []Limit, settled bool) {
	if p := u.seen.Load(); p != nil {
		seen = *p
	}
	return seen, len(seen) > maxUnnamed || slices.Contains(seen, limit)
}

// warnIfChanging logs once that an unnamed limit appears to have changing numbers.
func (l *Limiter) warnIfChanging(limit Limit) {
	if limit.Name != "" {
		return
	}
	limit.Calendar = Calendar{unit: limit.Calendar.unit} // each customer may have its own zone and billing day
	if l.unnamed.add(limit) {
		l.options.Logger.Warn("nearside: many different unnamed limits are in use; a limit whose numbers change needs a name (Limit.Named), and a daily quota should use PerCalendarDay", "limiter", l.name, "example", limit.String())
	}
}
