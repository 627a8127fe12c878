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

// serveTokens runs the commands from its input on an authoritative cache with a local tier.
func serveTokens(ctx context.Context, rdb *redis.Client) error {
	client, err := cache.Open(rdb, fleetConfig())
	if err != nil {
		return err
	}
	defer client.Close()
	policy := cache.Authoritative(time.Hour)
	policy.LocalTTL = time.Hour
	c, err := cache.New[string, string](client, "token", nil, policy)
	if err != nil {
		return err
	}

	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		command, key, _ := strings.Cut(input.Text(), " ")
		key, value, _ := strings.Cut(key, " ")
		switch command {
		case "get":
			value, err = c.Get(ctx, key)
		case "set":
			err = c.Set(ctx, key, value)
		case "take":
			value, err = c.Take(ctx, key)
		case "invalidate":
			err = c.Invalidate(ctx, key)
		case "clear":
			err = c.InvalidateAll(ctx)
		}
		if err != nil {
			value = err.Error()
		}
		fmt.Println("=", value)
	}
	return nil
}
