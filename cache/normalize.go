package cache

import (
	"context"
	"fmt"
)

// Hooks.Normalize is applied where a key enters the cache, so the engine sees only normalized keys.

// normal returns the normalized form of a key.
func (k *keyed[K]) normal(key K) K {
	if k.normalize == nil {
		return key
	}
	return k.normalize(key)
}

// own returns a normalized copy of a caller's key, which may outlive the call.
func (k *keyed[K]) own(key K) K { return k.keys.Clone(k.normal(key)) }

// spellings maps the normalized keys of a batch to the keys that the caller has passed.
type spellings[K comparable] map[K][]K

// normalAll returns the normalized keys. The spellings are nil if normalization has changed no key.
func (k *keyed[K]) normalAll(keys []K) ([]K, spellings[K]) {
	if k.normalize == nil {
		return keys, nil
	}
	normalized := make([]K, len(keys))
	changed := false
	for i, key := range keys {
		normalized[i] = k.normalize(key)
		changed = changed || normalized[i] != key
	}
	if !changed {
		return keys, nil
	}
	passed := make(spellings[K], len(keys))
	for i, key := range keys {
		passed[normalized[i]] = append(passed[normalized[i]], key)
	}
	return normalized, passed
}

// restore moves the errors of normalized keys to the keys that were passed.
func (s spellings[K]) restore(failed map[K]error) (restored map[K]error) {
	if s == nil {
		return failed
	}
	for key, err := range failed {
		if len(s[key]) == 0 { // it is not equal to itself
			restored = withError(restored, key, err)
		}
		for _, passed := range s[key] {
			restored = withError(restored, passed, err)
		}
	}
	return restored
}

var errAmbiguous = fmt.Errorf("%w: Hooks.Normalize maps another key of the batch to the same one", ErrBadKey)

// normalizing returns a loader that normalizes the keys of its rows and errors, because a source may return its own spelling.
func normalizing[K comparable, V any](load Loader[K, V], normalize func(K) K) Loader[K, V] {
	if normalize == nil {
		return load
	}
	return func(ctx context.Context, keys []K) (map[K]V, error) {
		found, err := load(ctx, keys)
		if failed, ok := err.(*KeyErrors[K]); ok && failed != nil {
			err = &KeyErrors[K]{ByKey: withNormalKeys(failed.ByKey, normalize)}
		}
		return withNormalKeys(found, normalize), err
	}
}

// withNormalKeys returns a copy of a map with normalized keys. Of several spellings, the normal one takes precedence.
func withNormalKeys[K comparable, V any](byKey map[K]V, normalize func(K) K) map[K]V {
	if len(byKey) == 0 {
		return byKey
	}
	normalized := make(map[K]V, len(byKey))
	for key, value := range byKey {
		normal := normalize(key)
		if exact, ok := byKey[normal]; ok {
			value = exact
		}
		normalized[normal] = value
	}
	return normalized
}
