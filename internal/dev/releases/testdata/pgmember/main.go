// Command pgmember is an instance of a service with a pgfeed. The tests build it in the module of pgfeed, both of a release
// and of the current code. It takes the arguments of "releases member", with the URL of PostgreSQL as the source.
//
//	write VALUE  commits a name, and waits for the feed
//	get          reads the name consistently
//	reads        reports whether this process reads the slot
package main

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/invalidation/pgfeed"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	server, url := flag.String("redis", "", "address of Redis"), flag.String("source", "", "URL of PostgreSQL")
	flag.Parse()
	ctx, stop := context.WithCancel(context.Background())
	quiet := slog.New(slog.DiscardHandler)

	db := must(pgxpool.New(ctx, *url))
	client := must(cache.Open(redis.NewClient(&redis.Options{Addr: *server}), cache.Config{ReadBudget: 5 * time.Second, WriteBudget: 5 * time.Second, Logger: quiet}))
	defer client.Close()
	names := must(cache.New(client, "name", cache.Single(func(ctx context.Context, id int64) (name string, err error) {
		err = db.QueryRow(ctx, "SELECT name FROM users WHERE id = $1", id).Scan(&name)
		return name, err
	}), cache.Policy{TTL: time.Hour}))
	f := must(pgfeed.New(pgfeed.Config{ConnString: *url, Slot: "fleet", Logger: quiet}))
	pgfeed.Keys(f, "users", names, func(r pgfeed.Row) (int64, error) { return r.Int64("id") })
	ended := make(chan error)
	go func() { ended <- f.Run(ctx) }()

	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		command, value, _ := strings.Cut(input.Text(), " ")
		var err error
		switch command {
		case "write":
			must(db.Exec(ctx, "UPDATE users SET name = $1", value))
			err = f.Sync(ctx)
		case "get":
			value, err = names.Get(cache.Consistent(ctx), 1)
		case "reads":
			value = fmt.Sprint(f.Stats().Active)
		}
		if err != nil {
			fmt.Println("!", err)
		} else {
			fmt.Println("=", value)
		}
	}
	stop()
	<-ended
}
