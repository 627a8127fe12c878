package transport

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/slot"
)

// EvictionRule is the only advice on maxmemory-policy. It has no default, because no process knows what the others
// store on its server.
const EvictionRule = "a Redis with authoritative caches, locks or jobs needs maxmemory-policy noeviction, and any other can use allkeys-lru " +
	"(volatile-lru if it holds data of other programs)"

// EvictionPolicy returns the maxmemory-policy of the first server that may evict keys, given their replies to INFO. It
// returns "" if none is known to. nearside's keys have TTLs, so every policy but noeviction may.
func EvictionPolicy(infos []string) string {
	for _, info := range infos {
		policy := InfoField(info, "maxmemory_policy")
		if policy != "" && policy != "noeviction" && InfoField(info, "maxmemory") != "0" {
			return policy
		}
	}
	return ""
}

// Info returns a section of INFO from each primary. A reply is empty if the server refuses the command. The error is
// that of the primaries that were not reached.
func (c *Client) Info(ctx context.Context, section string) ([]string, error) {
	if c.server.topology.Clustered && !c.server.discovered.Load() {
		_ = c.Do(ctx, NewCommand(ctx, "info", section)) // loads the slot map; a failure recurs below
	}
	var senders []Sender
	for _, node := range c.server.primaries(ctx) {
		senders = append(senders, c.server.breakerFor(node).runner.Do)
	}
	if senders == nil {
		senders = []Sender{c.Do}
	}
	infos, errs := make([]string, len(senders)), make([]error, len(senders))
	var calls sync.WaitGroup
	for i, send := range senders {
		calls.Go(func() {
			command := NewCommand(ctx, "info", section)
			errs[i] = send(ctx, command)
			if errs[i] == nil {
				infos[i], _ = command.Text()
			}
		})
	}
	calls.Wait()
	return infos, errors.Join(errs...)
}

// primaries returns the owners of a cluster's slots. It returns nil for a single server, and until the slot map is known.
func (s *server) primaries(ctx context.Context) (nodes []*redis.Client) {
	if !s.discovered.Load() {
		return nil
	}
	for n := range slot.Count {
		node := s.master(ctx, slot.Tag(n))
		if node != nil && !slices.Contains(nodes, node) {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// InfoField returns a field of the reply to INFO or CLUSTER INFO, or "" if it is missing.
func InfoField(info, name string) string {
	for line := range strings.Lines(info) {
		if field, value, _ := strings.Cut(strings.TrimSpace(line), ":"); field == name {
			return value
		}
	}
	return ""
}
