package base

// Kind names what a cache can do. It is decided once, from the cache's loader, policy, hooks and client, so that each
// step asks for the capability that it needs and not for the options that cause it.
type Kind struct {
	// Where values come from.

	// OnlyCopies means that a value cannot be reloaded, so a write must leave one and a late delete must spare it.
	OnlyCopies bool
	// Authoritative means that the values have no other source, so a failure must not look like a miss.
	Authoritative bool
	// Grants means that the values of an authoritative cache grant access, so none is safer than one that was removed.
	Grants bool
	// Denies means that they deny access, so any value is safer than none.
	Denies bool
	// Irreplaceable means that the cache is authoritative and its values grant no access, so none may be evicted unnoticed.
	Irreplaceable bool
	// LoadsInBackground means that refreshes and audits can load a row without a caller.
	LoadsInBackground bool

	// Where values are kept.

	// Shared means that other processes use the store. Otherwise the store keeps its entries in the local tier.
	Shared bool
	// HasLocal means that there is a local tier.
	HasLocal bool
	// KeepsCopies means that the local tier holds copies of the store's entries, which the engine must maintain.
	KeepsCopies bool
	// LiveObjects means that values are never encoded.
	LiveObjects bool
	// Placeholders means that the store has those in place of all values; see store.WithPlaceholders.
	Placeholders bool

	// What makes an entry invalid, apart from an invalidation of its key or cache.

	// Tagged means that entries have tags.
	Tagged bool
	// Tracked means that entries list the entries of other caches that their loader has read.
	Tracked bool
	// InheritsOrigin means that an entry that is still stored has not been invalidated, so a reload keeps its origin.
	InheritsOrigin bool

	// How a read behaves.

	// AwaitsLeases means that a read waits for the load of another process.
	AwaitsLeases bool
	// ServesStale means that an expired value can replace a load that fails.
	ServesStale bool
	// Refreshes means that a hit on an old value reloads it.
	Refreshes bool
	// LimitsLag means that an entry that may come from a lagging replica expires early.
	LimitsLag bool

	// How a write behaves.

	// StoresWrites means that Set and Update store their value. Otherwise they invalidate its key.
	StoresWrites bool
	// LastWriteWins means that a Set must leave a value even if it races with another write, so it is repeated if
	// necessary. Otherwise it invalidates the key instead.
	LastWriteWins bool
	// AddsLikeLoad means that Add offers a row of the source, which is stored like the result of a load.
	AddsLikeLoad bool
	// Versioned means that a value never replaces one with a higher version.
	Versioned bool
}

// kindOf decides the kind of a cache. shared is the result of store.Backend.Shared.
func kindOf(config *Config, shared bool) Kind {
	policy := &config.Policy
	hasLocal := policy.LocalTTL != Off
	tagged := config.Values.Tags != nil
	tracked := config.TrackDependencies

	return Kind{
		OnlyCopies:        !config.HasLoader,
		Authoritative:     config.Authoritative,
		Grants:            config.GrantsAccess,
		Denies:            config.DeniesAccess,
		Irreplaceable:     config.Authoritative && !config.GrantsAccess,
		LoadsInBackground: config.HasLoader,

		Shared:       shared,
		HasLocal:     hasLocal,
		KeepsCopies:  shared && hasLocal,
		LiveObjects:  config.LocalOnly,
		Placeholders: shared && config.LocalOnly,

		Tagged:         tagged,
		Tracked:        tracked,
		InheritsOrigin: !tagged && !tracked, // the store cannot tell whether a tag or a dependency was invalidated

		AwaitsLeases: policy.LeaseWait != Off,
		ServesStale:  policy.StaleTTL != Off,
		Refreshes:    policy.RefreshAfter != Off,
		LimitsLag:    policy.ReplicaLag > 0,

		StoresWrites:  !tracked, // only the dependencies of a loaded value are known
		LastWriteWins: !config.HasLoader || !shared,
		AddsLikeLoad:  config.HasLoader,
		Versioned:     config.Values.Version != nil,
	}
}
