package cache

import (
	"slices"
	"strings"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/internal/option"
)

// Mode selects whether a cache answers reads. Writes, invalidations and [Config].MaxLoads work the same in
// every mode, so instances in different modes can run side by side.
type Mode string

// The modes. Except in ModeOn, a read returns the result of a load that began after the call, which it may
// share with other callers. A read without a loader, such as GetCached, returns ErrNotCached.
const (
	ModeOn     Mode = "on"     // reads use the cache
	ModeShadow Mode = "shadow" // reads return the loader's value, but also fill the cache, and every hit is audited
	ModeOff    Mode = "off"    // reads only call the loader
)

var modes = [...]Mode{base.RolloutOn: ModeOn, base.RolloutShadow: ModeShadow, base.RolloutOff: ModeOff}

var modesByName = map[string]Mode{
	"on": ModeOn, "true": ModeOn, "yes": ModeOn,
	"shadow": ModeShadow,
	"off":    ModeOff, "false": ModeOff, "no": ModeOff,
}

// UnmarshalText accepts the value or the name of a constant, or true, yes, false or no. It ignores case and
// surrounding space. An empty text leaves m unchanged, so that a missing flag cannot switch a cache on.
func (m *Mode) UnmarshalText(text []byte) error {
	if len(text) == 0 {
		return nil
	}
	known, ok := modesByName[strings.TrimPrefix(option.Fold(strings.TrimSpace(string(text))), "mode")]
	if !ok {
		return errUnknownMode(Mode(text))
	}
	*m = known
	return nil
}

func errUnknownMode(m Mode) error {
	return option.Refuse("Policy.Mode", option.Quote(m), "must be on, shadow or off")
}

func (c *typedCache[K, V]) Mode() Mode { return c.core.mode() }

func (c *typedCache[K, V]) SetMode(mode Mode) error { return c.core.setMode(mode) }

func (c *core) mode() Mode { return modes[c.Modes.Chosen()] }

func (c *core) setMode(m Mode) error {
	_ = m.UnmarshalText([]byte(m)) // rolloutOf reports an unknown mode
	r, err := rolloutOf(m, c.Kind.Authoritative, c.Kind.LoadsInBackground)
	if err != nil {
		return wrap("set mode of %s: %w", c.Name, err)
	}
	changed := c.Modes.Set(r)
	if changed {
		c.client.rt.Log.Info("nearside: cache mode changed", "cache", c.Name, "mode", string(c.mode()))
	}
	return nil
}

// rolloutOf converts a mode, if such a cache supports it.
func rolloutOf(m Mode, authoritative, hasLoader bool) (base.Rollout, error) {
	i := slices.Index(modes[:], m)
	switch {
	case i < 0:
		return 0, errUnknownMode(m)
	case m != ModeOn && authoritative:
		return 0, option.Refuse("Policy.Mode", m, "must be on with Policy.Authoritative, because the values have no other source")
	case m == ModeShadow && !hasLoader:
		return 0, option.Refuse("Policy.Mode", m, needsLoader)
	}
	return base.Rollout(i), nil
}

// modeFindings reports a cache that is off, which is meant to be temporary.
func (c *core) modeFindings() []Finding {
	if c.mode() != ModeOff || c.Modes.IsIndex() {
		return nil
	}
	return []Finding{c.warning("is switched off", "every read calls the loader", "call SetMode with ModeOn once the incident is over")}
}
