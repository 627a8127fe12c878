package entry

import (
	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/tiers"
	"github.com/go-nearside/nearside/cache/internal/engine/tracking"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/cache/internal/validity"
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
		row = c.Values.NewRow(key, nil)
	}

	row.Negative = stored.Negative()
	row.Lookups = c.Lookups.SetOf(stored.Lookups())
	row.Loaded = stored.Loaded()
	row.Origin = stored.Origin()
	row.Digest = stored.Digest(payload)
	return row, payload, nil
}
