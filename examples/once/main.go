// Once runs a scheduled job once per period across two processes with skewed clocks.
//
//	go run -C examples ./once
//
// Both start the job every two seconds, 80 ms apart. With a plain lock, they would run it one after
// the other.
//
// Redis is embedded unless REDIS_URL is set.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/lock"
)

const (
	period = 2 * time.Second
	rounds = 3
)

// aheadVariable makes the program run as one of the two processes. Its value is the clock skew.
const aheadVariable = "ONCE_AHEAD"

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	var err error
	if ahead := os.Getenv(aheadVariable); ahead != "" {
		err = member(ctx, ahead, os.Getenv("REDIS_URL"), os.Stdout)
	} else {
		err = run(ctx, os.Stdout)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "once:", err)
		os.Exit(1)
	}
}

// member starts the job on the schedule of its skewed clock.
func member(ctx context.Context, ahead, url string, out io.Writer) error {
	offset, err := time.ParseDuration(ahead)
	if err != nil {
		return err
	}
	options, err := redis.ParseURL(url)
	if err != nil {
		return fmt.Errorf("REDIS_URL: %w", err)
	}
	rdb := redis.NewClient(options)
	defer rdb.Close()
	locker, err := lock.New(rdb, lock.Options{Namespace: "once"})
	if err != nil {
		return err
	}
	defer locker.Close()

	for range rounds {
		now := time.Now().Add(offset)
		due := now.Truncate(period).Add(period)
		time.Sleep(due.Sub(now))
		ran, err := locker.Once(ctx, "invoices", period, func(context.Context, *lock.Lease) error {
			time.Sleep(50 * time.Millisecond) // the work goes here
			return nil
		})
		if err != nil {
			return err
		}
		did := "skips: another process wrote them"
		if ran {
			did = "writes the invoices"
		}
		fmt.Fprintf(out, "%s  clock +%-4v  %s\n", due.Format(time.TimeOnly), offset, did)
	}
	return nil
}

func run(ctx context.Context, out io.Writer) error {
	url := os.Getenv("REDIS_URL")
	if url == "" {
		server, err := miniredis.Run()
		if err != nil {
			return err
		}
		defer server.Close()
		server.ClockTTL(true) // expire keys in real time
		url = "redis://" + server.Addr()
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	time.Sleep(time.Until(time.Now().Truncate(period).Add(period + period/4))) // so both begin in the same round
	lines, output := io.Pipe()
	defer lines.Close()
	ended := make(chan error)
	for _, ahead := range []string{"0s", "80ms"} {
		process := exec.CommandContext(ctx, self)
		process.Env = append(os.Environ(), aheadVariable+"="+ahead, "REDIS_URL="+url)
		process.Stdout, process.Stderr = output, os.Stderr
		go func() { ended <- process.Run() }()
	}
	go func() {
		output.CloseWithError(errors.Join(<-ended, <-ended))
	}()
	wrote := map[string]int{}
	scanner := bufio.NewScanner(lines)
	for scanner.Scan() {
		fmt.Fprintln(out, scanner.Text())
		if at, _, yes := strings.Cut(scanner.Text(), "  "); yes && strings.HasSuffix(scanner.Text(), "writes the invoices") {
			if wrote[at]++; wrote[at] > 1 {
				return fmt.Errorf("the invoices of %s were written twice", at)
			}
		}
	}
	fmt.Fprintf(out, "%d rounds, and the invoices were written %d times\n", rounds, len(wrote))
	return scanner.Err()
}
