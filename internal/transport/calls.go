package transport

import (
	"context"
	"time"
)

// Calls has the methods of [Client] that its users call. The types that applications hold store this interface, so that none of
// their fields or methods leads to a go-redis client; see "Compile time" in docs/design.md.
type Calls interface {
	Do(ctx context.Context, cmds ...*Command) error
	DoEssential(ctx context.Context, cmds ...*Command) error
	DoIgnoringBreaker(ctx context.Context, cmds ...*Command) error
	DoDurably(ctx context.Context, d Durability, cmds ...*Command) error
	DoAside(ctx context.Context, timeout time.Duration, cmds ...*Command) error
	Repeat(ctx context.Context, cmds ...*Command) error
	Get(ctx context.Context, key string) (string, error)
	GetMany(ctx context.Context, keys []string, valueSize int64, reads []Read) error

	Topology() *Topology
	Clustered() bool
	Discover(ctx context.Context, key string)
	NodeOf(ctx context.Context, key string) string
	PrimaryTags(ctx context.Context) []string
	PrimaryTagOf(ctx context.Context, key string) (tag string, primaries int)
	Info(ctx context.Context, section string) ([]string, error)
	OnlySnapshots(ctx context.Context) bool

	Budget() time.Duration
	Large(ctx context.Context, key string) bool
	Recovered() <-chan struct{}
	OpenBreakers() int
	Failure() error
	Distance() time.Duration
	TooFar(budget time.Duration) (rtt time.Duration, sure bool)
	Trips() uint64
	Stuck() int

	Close(d time.Duration) (left int)
}

// DirectCalls is the same for a [Runner].
type DirectCalls interface {
	Do(ctx context.Context, cmds ...*Command) error
	Renew()
	StopWarming()
	Close(d time.Duration) (left int)
}
