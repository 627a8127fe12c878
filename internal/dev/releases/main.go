// Command releases uses nearside like a service. The tests build it against the last release, and run it on one Redis with the
// current code. Except for write_format*.go, its files may therefore use only the API that both have.
//
//	releases write  -redis ADDR                stores one entry of each kind, and prints all of them as JSON
//	releases member -redis ADDR -source ADDR   reads keys continuously, and runs commands from its input
//	releases coordinate -redis ADDR            runs a job and uses rate limits
//	releases schedule -redis ADDR              runs the job of a period and uses a calendar quota
//	releases exhaust -redis ADDR               uses up shared rate limits with many concurrent callers
//	releases tokens -redis ADDR                runs commands from its input on an authoritative cache
//	releases sessions -redis ADDR              does the same on one that grants access
//
// testdata has the output of "write" for each released commit. The set named unreleased is that of the current
// code, and pgmember is a second program.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"

	"github.com/redis/go-redis/v9"
)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run() error {
	if len(os.Args) < 2 {
		return errors.New("usage: releases write|member|coordinate|schedule|exhaust|tokens|sessions [flags]")
	}
	flags := flag.NewFlagSet(os.Args[1], flag.ContinueOnError)
	server := flags.String("redis", "127.0.0.1:6379", "address of Redis")
	source := flags.String("source", "", "address of the Redis that is the database, for a member")
	if err := flags.Parse(os.Args[2:]); err != nil {
		return err
	}
	rdb := redis.NewClient(&redis.Options{Addr: *server})
	defer rdb.Close()
	switch os.Args[1] {
	case "write":
		stored, err := write(rdb)
		if err != nil {
			return err
		}
		out := json.NewEncoder(os.Stdout)
		out.SetIndent("", "\t")
		return out.Encode(stored)
	case "coordinate":
		return runJobAndLimits(context.Background(), rdb)
	case "schedule":
		return runPeriodAndQuota(context.Background(), rdb)
	case "exhaust":
		return exhaustLimits(context.Background(), rdb)
	case "tokens":
		return serveTokens(context.Background(), rdb)
	case "sessions":
		return serveSessions(context.Background(), rdb)
	case "member":
		db := redis.NewClient(&redis.Options{Addr: *source})
		defer db.Close()
		return member(rdb, db, os.Stdin, os.Stdout)
	default:
		return fmt.Errorf("there is no command %q", os.Args[1])
	}
}
