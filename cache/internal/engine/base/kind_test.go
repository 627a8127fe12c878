package base

import (
	"reflect"
	"slices"
	"strings"
	"testing"
)

// capabilities returns the names of the fields that are set.
func capabilities(k Kind) (names []string) {
	for field, value := range reflect.ValueOf(k).Fields() {
		if value.Bool() {
			names = append(names, field.Name)
		}
	}
	return names
}

func TestKind_FollowsEachOption(t *testing.T) {
	plain := Config{HasLoader: true, Policy: Policy{LeaseWait: Off, StaleTTL: Off, RefreshAfter: Off}}
	defaults := capabilities(kindOf(&plain, true))
	if want := strings.Fields("LoadsInBackground Shared HasLocal KeepsCopies InheritsOrigin StoresWrites AddsLikeLoad"); !slices.Equal(defaults, want) {
		t.Fatalf("a plain cache has %v, want %v", defaults, want)
	}

	for name, c := range map[string]struct {
		change   func(*Config)
		unshared bool
		want     string // the difference from a plain cache
	}{
		"no loader":             {change: func(c *Config) { c.HasLoader = false }, want: "+OnlyCopies +LastWriteWins -LoadsInBackground -AddsLikeLoad"},
		"no Redis":              {change: func(*Config) {}, unshared: true, want: "+LastWriteWins -Shared -KeepsCopies"},
		"no local tier":         {change: func(c *Config) { c.Policy.LocalTTL = Off }, want: "-HasLocal -KeepsCopies"},
		"Authoritative":         {change: func(c *Config) { c.Authoritative = true }, want: "+Authoritative +Irreplaceable"},
		"LocalOnly":             {change: func(c *Config) { c.LocalOnly = true }, want: "+LiveObjects +Placeholders"},
		"LocalOnly, no Redis":   {change: func(c *Config) { c.LocalOnly = true }, unshared: true, want: "+LiveObjects +LastWriteWins -Shared -KeepsCopies"},
		"Hooks.Tags":            {change: func(c *Config) { c.Values.Tags = func(*Row) []string { return nil } }, want: "+Tagged -InheritsOrigin"},
		"Hooks.Version":         {change: func(c *Config) { c.Values.Version = func(*Row) uint64 { return 0 } }, want: "+Versioned"},
		"TrackDependencies":     {change: func(c *Config) { c.TrackDependencies = true }, want: "+Tracked -InheritsOrigin -StoresWrites"},
		"LeaseWait, ReplicaLag": {change: func(c *Config) { c.Policy.LeaseWait, c.Policy.ReplicaLag = 1, 1 }, want: "+AwaitsLeases +LimitsLag"},
		"StaleTTL":              {change: func(c *Config) { c.Policy.StaleTTL = 1 }, want: "+ServesStale"},
		"RefreshAfter":          {change: func(c *Config) { c.Policy.RefreshAfter = 0.5 }, want: "+Refreshes"},
	} {
		config := plain
		c.change(&config)
		changed := capabilities(kindOf(&config, !c.unshared))

		var difference []string
		for _, capability := range changed {
			if !slices.Contains(defaults, capability) {
				difference = append(difference, "+"+capability)
			}
		}
		for _, capability := range defaults {
			if !slices.Contains(changed, capability) {
				difference = append(difference, "-"+capability)
			}
		}
		if got := strings.Join(difference, " "); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
