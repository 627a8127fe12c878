package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
)

// serveSessions runs the commands from its input on a cache that grants access.
//
//	login KEY..., logout KEY...  store or remove sessions
//	count KEY...                 the number of those that exist
//	live                         whether the bus is live
//	losses                       the number of losses that Check reports
func serveSessions(ctx context.Context, rdb *redis.Client) error {
	client, err := cache.Open(rdb, fleetConfig())
	if err != nil {
		return err
	}
	defer client.Close()
	c, err := cache.New[string, string](client, "session", nil, cache.Granting(time.Hour))
	if err != nil {
		return err
	}

	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		words := strings.Fields(input.Text())
		result, err := runOnSessions(ctx, c, words[0], words[1:])
		if err != nil {
			result = err.Error()
		}
		fmt.Println("=", result)
	}
	return nil
}

func runOnSessions(ctx context.Context, c *cache.Cache[string, string], command string, keys []string) (result string, err error) {
	switch command {
	case "login":
		values := map[string]string{}
		for _, key := range keys {
			values[key] = "user"
		}
		return "", c.SetMany(ctx, values)
	case "logout":
		return "", c.Invalidate(ctx, keys...)
	case "count":
		found, err := c.GetMany(ctx, keys)
		return fmt.Sprint(len(found)), err
	case "live":
		return fmt.Sprint(c.Client().Bus().Live()), nil
	case "losses":
		return fmt.Sprint(strings.Count(fmt.Sprint(c.Client().Check(ctx)), "has lost the changes")), nil
	}
	return "", fmt.Errorf("there is no command %q", command)
}
