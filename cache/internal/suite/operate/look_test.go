package operate

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// An operator who mistypes a key must get an error instead of a confirmation.
func TestKeys_TypedTextIsParsedOrRejected(t *testing.T) {
	w := NewWorld(t)
	i := w.Instance(t)
	numbers, err := cache.New(i.Client, "numbers", cache.Single(func(context.Context, int16) (string, error) { return V1, nil }), cache.Policy{TTL: time.Minute})
	MustDo(t, err)
	addresses, err := cache.New(i.Client, "addresses", cache.Single(func(context.Context, netip.Addr) (string, error) { return V1, nil }), cache.Policy{TTL: time.Minute})
	MustDo(t, err)
	for _, tt := range []struct {
		c           cache.Untyped
		typed, want string // want is "" if the key is rejected
	}{
		{i, "Ann Lee", "Ann Lee"},
		{i, "", ""},
		{i, strings.Repeat("x", cache.MaxKeyBytes+1), ""},
		{numbers, "42", "42"},
		{numbers, "+042", "42"},
		{numbers, "42 ", ""},
		{numbers, "user:42", ""},
		{numbers, "40000", ""},
		{addresses, "2001:DB8::1", "2001:db8::1"},
		{addresses, "example", ""},
	} {
		state, err := tt.c.Look(t.Context(), tt.typed), tt.c.InvalidateText(t.Context(), tt.typed)
		if tt.want == "" {
			if !errors.Is(state.Error, cache.ErrBadKey) || !errors.Is(err, cache.ErrBadKey) {
				t.Errorf("%s: %.20q is taken: %v, %v", tt.c.Name(), tt.typed, state.Error, err)
			}
		} else if state.Error != nil || err != nil || !strings.HasSuffix(state.RedisKey, ":"+tt.want) {
			t.Errorf("%s: %q is looked up as %q, %v, %v", tt.c.Name(), tt.typed, state.RedisKey, state.Error, err)
		}
	}
}
