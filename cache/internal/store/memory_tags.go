package store

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

func (m Memory) NewTagSet(_ string, keep int) TagSet {
	return &memoryTags{clock: m.Clock, keep: keep, tags: map[uint64]memoryTag{}}
}

type memoryTags struct {
	clock *servertime.Clock
	keep  int

	mu    sync.Mutex           // guards the remaining fields
	tags  map[uint64]memoryTag // the latest invalidation by hash
	last  uint64               // the highest number
	floor memoryTag
}

type memoryTag struct {
	number uint64
	at     servertime.Client
}

// Invalidate follows lua/tags.lua: beyond the limit, the oldest tags are replaced by a higher floor.
func (m *memoryTags) Invalidate(_ context.Context, _ Sender, _ uint64, members []string) (TagChanges, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.last++
	latest := memoryTag{number: m.last, at: m.clock.Now()}
	changed := make(map[uint64]uint64, len(members))
	for _, member := range members {
		hash := TagHash(member)
		m.tags[hash] = latest
		changed[hash] = m.last
	}

	if len(members) == 0 {
		m.floor = latest
		clear(m.tags)
	} else if over := len(m.tags) - m.keep; over > 0 {
		oldest := slices.SortedFunc(maps.Values(m.tags), func(a, b memoryTag) int { return cmp.Compare(a.number, b.number) })
		m.floor = oldest[over-1+m.keep/trimShare]
		maps.DeleteFunc(m.tags, func(_ uint64, tag memoryTag) bool { return tag.number <= m.floor.number })
	}
	return TagChanges{Number: m.last, Floor: m.floor.number, Tags: changed}, nil
}

func (m *memoryTags) Since(_ context.Context, from, _ uint64, _ int, _ []*transport.Command) (TagChanges, uint64, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.changes(slices.Collect(maps.Keys(m.tags)), from), 0, nil
}

func (m *memoryTags) Peek(ctx context.Context, synced, seen uint64, limit int) (TagChanges, bool, error) {
	changes, _, err := m.Since(ctx, synced+1, seen, limit, nil)
	return changes, true, err
}

func (m *memoryTags) Lookup(_ context.Context, _ uint64, hashes []uint64) (TagChanges, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.changes(hashes, 0), nil
}

// changes returns the invalidations of some tags from a number on. m.mu must be held.
func (m *memoryTags) changes(hashes []uint64, from uint64) TagChanges {
	out := TagChanges{Number: m.last, Floor: m.floor.number, Tags: map[uint64]uint64{}}
	for _, hash := range hashes {
		if tag, ok := m.tags[hash]; ok && tag.number >= from {
			out.Tags[hash] = tag.number
		}
	}
	return out
}

func (m *memoryTags) LagEnds(_ context.Context, _ uint64, hashes []uint64, lag time.Duration, began servertime.Client) (byTag map[uint64]servertime.Client, all servertime.Client) {
	m.mu.Lock()
	defer m.mu.Unlock()
	until := func(tag memoryTag) servertime.Client {
		if tag.at != 0 && tag.at.Add(lag) > began {
			return tag.at.Add(lag)
		}
		return 0
	}
	byTag = make(map[uint64]servertime.Client, len(hashes))
	for _, hash := range hashes {
		byTag[hash] = until(m.tags[hash])
	}
	return byTag, until(m.floor)
}
