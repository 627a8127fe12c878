// Package feedhook lets package tables use the parts of package feed that are not in its API.
package feedhook

import "time"

// Feed is the internal side of a feed.Feed, which hook.Of returns.
type Feed interface {
	// Declare attaches a Declaration to the latest rule of a table, which must be one for tags.
	Declare(table string, d Declaration)
	// Origin tells apart the feeds that follow different data. With a feed.Log, it is empty until the first Sync, and changes
	// when the database restarts.
	Origin() Origin
}

// Origin identifies the data that a feed follows.
type Origin string

// Identified is a source that is not a feed.Log, and that the name of its feed does not identify.
type Identified interface{ Origin() Origin }

// CheckInterval is the average time between the visibility checks of a feed.Queue under steady writes.
type CheckInterval time.Duration

// Paced is a source whose visibility checks are cheap enough for a shorter interval than the default.
type Paced interface{ CheckInterval() CheckInterval }

// Declaration is the rule of a wrapped function. Its methods must not block.
type Declaration interface {
	// AllTags returns tags of which each of its entries has one. The feed invalidates those instead of all tagged entries.
	AllTags() []string
	// NoteTags receives the tags of each changed row.
	NoteTags(tags []string)
	// NoteKeyType receives the type of its key column, as the database names it, if the source knows that.
	NoteKeyType(columnType string)
}
