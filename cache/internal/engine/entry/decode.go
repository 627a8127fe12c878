package entry

import (
	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
	"github.com/go-nearside/nearside/internal/codec"
)

// Decoded is an entry from the store as a row, which has all fields set except for its lifetime.
type Decoded struct {
	Row     *base.Row
	Payload []byte
	Verdict validity.Verdict // of its tags and dependencies
}

// Decode decodes an entry that the store has returned for an item, and checks its tags. inner is the result for its
// dependencies. The store has checked the rest: key, schema, type and epoch. After an error of the codec, the verdict
// is Invalid.
func (c *Converter) Decode(item *tiers.Item, stored *store.Lookup, inner tracking.Verified) (Decoded, error) {
	row, payload, err := c.decodeRow(item.Key, stored)
	if err != nil {
		return Decoded{Verdict: validity.Invalid}, err
	}

	if stored.Reloadable && !c.equalsLoaded(stored, row, payload) {
		return Decoded{Verdict: validity.Invalid}, nil
	}

	verdict := c.CheckTags(row, validity.TagStamp{Number: *stored.TagNumber()})
	if verdict == validity.Valid && !item.TagsSynced {
		verdict = validity.Unknown
	}
	if verdict != validity.Invalid && inner.Verdict != validity.Valid {
		verdict = inner.Verdict
	}
	inner.List.Attach(row)
	for _, dependency := range inner.List.Caches() {
		if dependency != nil {
			c.NoteDependency(dependency.Cache)
		}
	}
	return Decoded{Row: row, Payload: payload, Verdict: verdict}, nil
}

// equalsLoaded reports false if a decoded value may differ from the one that its process has loaded.
//
// v0.7.0 and earlier did not record the fields of the type, and stored values that the codec had changed. Their payload must be the one that
// this process would store. Only JSON is known to encode a value in the same way twice.
func (c *Converter) equalsLoaded(stored *store.Lookup, row *base.Row, payload []byte) bool {
	if !c.Values.JSON {
		return true
	}
	if !stored.UnknownStructure {
		return codec.KnowsLocations(payload)
	}
	again, err := c.encodePayload(row)
	return err == nil && !c.omitsFields && codec.SameJSON(again, payload)
}

// decodeRow returns an encoded entry as a row without tags.
func (c *Converter) decodeRow(key base.Key, stored *store.Lookup) (row *base.Row, payload []byte, err error) {
	payload, hasValue, err := stored.Payload()
	if err != nil {
		return nil, nil, err
	}
	if hasValue {
		row, err = c.decodePayload(key, payload)
		if err != nil {
			return nil, nil, err
		}
	} else {
		row = c.zeroRow(key)
	}

	row.Negative = stored.Negative()
	row.Lookups = c.Lookups.SetOf(stored.Lookups())
	row.Loaded = stored.Loaded()
	row.Origin = stored.Origin()
	row.Digest = stored.Digest(payload)
	return row, payload, nil
}

// IsFailure reports whether a value that the cache cannot read is an error instead of a miss. That is the safe answer of a granting cache,
// and a higher schema is the way to drop the values of any that does not deny access.
func (c *Converter) IsFailure(stored *store.Lookup) bool {
	isData := c.Kind.Authoritative && !c.Kind.Grants && !stored.OlderSchema
	return stored.Unreadable && (isData || c.Kind.Denies)
}
