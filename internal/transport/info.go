package transport

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"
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

// Info returns a section of INFO from each primary that replies. A reply is empty if the server refuses the command.
// It returns an error only if none replies.
func (c *Client) Info(ctx context.Context, section string) (replies []string, err error) {
	senders := c.primaries(ctx)
	commands := make([]*Command, len(senders))
	errs := make([]error, len(senders))
	var calls sync.WaitGroup
	for i, send := range senders {
		commands[i] = NewCommand(ctx, "info", section)
		calls.Go(func() { errs[i] = send(ctx, commands[i]) })
	}
	calls.Wait()
	for i, command := range commands {
		if errs[i] == nil {
			text, _ := command.Text()
			replies = append(replies, text)
		}
	}
	if replies == nil {
		return nil, errors.Join(errs...)
	}
	return replies, nil
}

// primaries returns a sender for each node of a cluster that is or was a primary, or else one for the client itself.
func (c *Client) primaries(ctx context.Context) (senders []Sender) {
	if c.server.topology.Clustered {
		select {
		case <-c.server.discoveryEnded:
		case <-time.After(c.budget):
		case <-ctx.Done():
		}
	}
	for b := range c.server.breakers {
		if b != c.server.root {
			senders = append(senders, b.runner.Do)
		}
	}
	if senders == nil {
		return []Sender{c.Do}
	}
	return senders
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
