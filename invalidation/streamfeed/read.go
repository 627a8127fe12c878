package streamfeed

import (
	"cmp"
	"context"
	_ "embed"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/transport"
	"github.com/go-nearside/nearside/invalidation/feed"
)

//go:embed lua/read.lua
var readLua string

//go:embed lua/resume.lua
var resumeLua string

var readScript, resumeScript = redis.NewScript(readLua), redis.NewScript(resumeLua)

// readResult is the parsed reply of lua/read.lua.
type readResult struct {
	time    int64 // the server's clock, in ms
	entries []entry
	oldest  int64 // the time of the oldest unacknowledged entry, or 0

	first, last string // the group's last delivered ID before and after the read; after a gap, where it resumes

	gap    bool
	added  int64
	server string
}

type entry struct {
	id     string
	fields []string // alternating names and values
}

func (s *source) read(ctx context.Context, group string) (r readResult, err error) {
	server := ""
	if s.noScriptInfo {
		server, err = s.identify(ctx)
		if err != nil {
			return r, err
		}
	}
	reply, err := readScript.Run(ctx, s.rdb, []string{s.stream}, group, batchSize, claimAfter.Milliseconds(), server, s.noScriptInfo && s.reconnected).Slice()
	if err != nil {
		return r, err
	}
	if len(reply) == 0 && !s.noScriptInfo {
		s.noScriptInfo = true
		return s.read(ctx, group)
	}
	if len(reply) != 5 {
		return r, fmt.Errorf("the stream script returned %d values, want 5; Redis 7.0 or later is required", len(reply))
	}
	r.time, _ = reply[1].(int64)
	if reply[2] == nil {
		r.gap = true
		r.last, _ = reply[0].(string)
		r.added, _ = reply[3].(int64)
		r.server, _ = reply[4].(string)
		return r, nil
	}
	r.first, _ = reply[0].(string)
	r.last, _ = reply[4].(string)
	r.oldest, _ = reply[3].(int64)
	entries, _ := reply[2].([]any)
	for _, e := range entries {
		parts, _ := e.([]any)
		if len(parts) != 2 {
			continue
		}
		id, _ := parts[0].(string)
		fields, _ := parts[1].([]any)
		one := entry{id: id}
		for _, f := range fields {
			text, _ := f.(string)
			one.fields = append(one.fields, text)
		}
		r.entries = append(r.entries, one)
	}
	return r, nil
}

// identify names the stream's server without a script. If it is replaced before the script runs, the
// next read finds the gap.
func (s *source) identify(ctx context.Context) (name string, err error) {
	node := s.rdb
	if cluster := transport.ClusterOf(transport.TopologyOf(node)); cluster != nil {
		node, err = cluster.MasterForKey(ctx, s.stream)
		if err != nil {
			return "", err
		}
	}
	info, err := node.Info(ctx, "server").Result()
	if transport.Classify(err) == transport.Reply {
		err = nil
	}
	return cmp.Or(transport.InfoField(info, "run_id"), "unknown"), err
}

func (r *readResult) ids() []string {
	ids := make([]string, len(r.entries))
	for i, e := range r.entries {
		ids[i] = e.id
	}
	return ids
}

// lag returns the age of the group's oldest unacknowledged entry.
func (r *readResult) lag() time.Duration {
	if r.oldest == 0 {
		return 0
	}
	return max(0, time.Duration(r.time-r.oldest)*time.Millisecond)
}

// addTo adds the entry's row, or its whole table, to a batch.
func (e *entry) addTo(batch *feed.Batch) {
	var table string
	var columns []string
	var values [][]byte
	for i := 0; i+1 < len(e.fields); i += 2 {
		if table == "" && e.fields[i] == tableField { // a column may have the same name
			table = e.fields[i+1]
			continue
		}
		columns = append(columns, e.fields[i])
		values = append(values, []byte(e.fields[i+1]))
	}
	switch {
	case table == "":
		batch.All("a stream entry lacks the field " + tableField)
	case len(columns) == 0:
		batch.All("a stream entry applies to all rows", table)
	default:
		batch.Row(table, feed.NewRow(columns, values))
	}
}
