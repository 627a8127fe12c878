package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
)

// The background reads of a member.
const (
	memberKeys  = 200
	memberTTL   = time.Second
	memberPause = 2 * time.Millisecond // between two reads
	loadTime    = 5 * time.Millisecond
)

// tenantKey is a context key. It is a string, because the path of package main differs between a program and its tests.
const tenantKey = "tenant"

// typedRow needs notes after its JSON.
type typedRow struct {
	Text  string
	At    time.Time
	Extra any
}

// newTypedRow returns a row that JSON preserves, unless the key is "changed".
func newTypedRow(key, text string) typedRow {
	row := typedRow{Text: text, At: time.Unix(1e9, 0).In(time.FixedZone("JST", 9*60*60)), Extra: 1.5}
	if key == "changed" {
		row.Extra = 2
	}
	return row
}

// report is a member's status.
type report struct {
	Reads, Failed int64
	RedisErrors   map[string]uint64
	Live          bool // the bus is live
}

// member reads random keys, and runs one command per line of input, replying with "= VALUE" or "! ERROR". The
// database stores rows at "row:KEY", and counts loads at "loads".
//
//	get KEY          a Get
//	write KEY VALUE  a commit and an Invalidate
//	slow KEY         a Get whose load takes 300 ms
//	scoped KEY       a Get whose loader looks up a context key; write-scoped is its write
//	typed KEY        a Get of a struct from newTypedRow; write-typed is its write
//	report           a report, as JSON
func member(rdb, db *redis.Client, in io.Reader, out io.Writer) (err error) {
	config := fleetConfig()
	config.Logger = slog.New(slog.NewTextHandler(os.Stderr, nil))
	client, err := cache.Open(rdb, config)
	if err != nil {
		return err
	}
	defer client.Close()
	load := func(takes time.Duration, count string) cache.Loader[string, string] {
		return cache.Single(func(ctx context.Context, key string) (string, error) {
			row := db.Get(ctx, "row:"+key)
			db.Incr(ctx, count)
			time.Sleep(takes)
			if row.Err() == redis.Nil {
				return "", cache.ErrNotFound
			}
			return row.Result()
		})
	}
	rows, err := cache.New(client, "row", load(loadTime, "loads"), cache.Policy{TTL: memberTTL, LocalTTL: memberTTL / 4})
	if err != nil {
		return err
	}
	slow, err := cache.New(client, "slow", load(300*time.Millisecond, "slow"), cache.Policy{TTL: time.Minute, LocalTTL: cache.Off})
	if err != nil {
		return err
	}
	scoped, err := cache.New(client, "scoped", func(ctx context.Context, keys []string) (map[string]string, error) {
		_ = ctx.Value(tenantKey)
		return load(loadTime, "scoped")(ctx, keys)
	}, cache.Policy{TTL: time.Minute, LocalTTL: cache.Off})
	if err != nil {
		return err
	}
	typed, err := cache.New(client, "typed", cache.Single(func(ctx context.Context, key string) (typedRow, error) {
		texts, err := load(loadTime, "typed")(ctx, []string{key})
		return newTypedRow(key, texts[key]), err
	}), cache.Policy{TTL: time.Minute, LocalTTL: cache.Off})
	if err != nil {
		return err
	}
	invalidators := map[string]func(context.Context, ...string) error{"write": rows.Invalidate, "write-scoped": scoped.Invalidate, "write-typed": typed.Invalidate}

	ctx, stop := context.WithCancel(context.Background())
	var reader sync.WaitGroup
	defer reader.Wait()
	defer stop()
	var reads, failed atomic.Int64
	reader.Go(func() {
		for pause := time.NewTicker(memberPause); ctx.Err() == nil; <-pause.C {
			if _, err := rows.Get(ctx, strconv.Itoa(rand.IntN(memberKeys))); err != nil && ctx.Err() == nil {
				failed.Add(1)
			}
			reads.Add(1)
		}
	})

	for lines := bufio.NewScanner(in); lines.Scan(); {
		word := append(strings.Fields(lines.Text()), "", "", "")
		var value string
		var err error
		switch word[0] {
		case "get":
			value, err = rows.Get(ctx, word[1])
		case "slow":
			value, err = slow.Get(ctx, word[1])
		case "scoped":
			value, err = scoped.Get(ctx, word[1])
		case "typed":
			var row typedRow
			row, err = typed.Get(ctx, word[1])
			value = fmt.Sprintf("%s,%d,%v", row.Text, row.At.Unix(), row.Extra)
		case "write", "write-scoped", "write-typed":
			if err = db.Set(ctx, "row:"+word[1], word[2], 0).Err(); err == nil {
				err = invalidators[word[0]](ctx, word[1])
			}
		case "report":
			var text []byte
			text, err = json.Marshal(report{reads.Load(), failed.Load(), client.Stats().RedisErrors, client.Bus().Live()})
			value = string(text)
		default:
			err = fmt.Errorf("there is no command %q", word[0])
		}
		if err != nil {
			fmt.Fprintln(out, "!", strings.ReplaceAll(err.Error(), "\n", " "))
		} else {
			fmt.Fprintln(out, "=", value)
		}
	}
	return nil
}

// fleetConfig returns the configuration that the processes of a fleet share.
func fleetConfig() cache.Config {
	const budget = 5 * time.Second // timeouts on a busy machine would add loads
	return cache.Config{Namespace: "fleet", ReadBudget: budget, WriteBudget: budget}
}
