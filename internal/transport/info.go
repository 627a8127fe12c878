package transport

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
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

// SnapshotRule is the advice for a server that OnlySnapshots describes.
const SnapshotRule = "a Redis with authoritative caches needs appendonly yes, because a restart from a snapshot loses the later values and brings back removed ones"

// Info returns a section of INFO from each primary that replies. A reply is empty if the server refuses the command.
// It returns an error only if none replies.
func (c *Client) Info(ctx context.Context, section string) (replies []string, err error) {
	answered, err := c.askPrimaries(ctx, func() []*Command { return []*Command{NewCommand(ctx, "info", section)} })
	for _, commands := range answered {
		text, _ := commands[0].Text()
		replies = append(replies, text)
	}
	return replies, err
}

// OnlySnapshots reports whether a primary is known to take snapshots and to have no append-only file.
func (c *Client) OnlySnapshots(ctx context.Context) bool {
	answered, _ := c.askPrimaries(ctx, func() []*Command {
		return []*Command{NewCommand(ctx, "info", "persistence"), NewCommand(ctx, "config", "get", "save")}
	})
	return slices.ContainsFunc(answered, func(commands []*Command) bool {
		info, _ := commands[0].Text()
		return InfoField(info, "aof_enabled") == "0" && takesSnapshots(info, commands[1])
	})
}

// takesSnapshots reports whether a server has a schedule for snapshots, or has saved or loaded one. Many servers
// refuse CONFIG, which is the only source of the schedule.
func takesSnapshots(info string, config *Command) bool {
	var schedule string
	switch reply := config.Val().(type) {
	case map[any]any:
		schedule, _ = reply["save"].(string)
	case []any:
		if len(reply) == 2 {
			schedule, _ = reply[1].(string)
		}
	}
	return schedule != "" || isPositive(info, "rdb_saves") || isPositive(info, "rdb_last_load_keys_loaded")
}

// isPositive reports whether the reply to INFO has a counter above 0.
func isPositive(info, field string) bool { return strings.Trim(InfoField(info, field), "0") != "" }

// askPrimaries sends new commands to each primary, and returns those of the primaries that reply. It returns an error
// only if none does.
func (c *Client) askPrimaries(ctx context.Context, newCommands func() []*Command) (answered [][]*Command, err error) {
	senders := c.primaries(ctx)
	commands := make([][]*Command, len(senders))
	errs := make([]error, len(senders))
	var calls sync.WaitGroup
	for i, send := range senders {
		commands[i] = newCommands()
		calls.Go(func() { errs[i] = send(ctx, commands[i]...) })
	}
	calls.Wait()
	for i := range commands {
		if errs[i] == nil {
			answered = append(answered, commands[i])
		}
	}
	if answered == nil {
		return nil, errors.Join(errs...)
	}
	return answered, nil
}

// primaries returns a sender for each node of a cluster that is or was a primary, or else one for the client itself.
func (c *Client) primaries(ctx context.Context) (senders []Sender) {
	if c.server.topology.Clustered {
		c.awaitDiscovery(ctx)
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
