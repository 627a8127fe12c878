// Command workload compares complete two-tier caches with default settings under mixed traffic, or
// their hit ratios on access traces. docs/benchmarks.md describes the method.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

var ctx = context.Background()

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func main() {
	rows := flag.String("rows", "reads,mixed,pages,cold-pages,invalidate,fan-out", "scenarios")
	names := flag.String("peers", "tuned,naive,nearside", "peers, the reference first; NAME@BINARY runs another build")
	reps := flag.Int("reps", 5, "interleaved repetitions")
	child := flag.String("child", "", "internal: run one peer against this Redis")
	traces := flag.String("traces", "", "measure hit ratios instead: a list of PATH:CAPACITY; the paths zipf, recent, loop, scan and shift are generated")
	flag.Parse()
	if *child != "" {
		if peers[*names] == nil || scenarios[*rows].callers == 0 {
			log.Fatalf("unknown peer %q or row %q", *names, *rows)
		}
		measure(*child, *names, scenarios[*rows])
		return
	}
	addr, stop := startRedis()
	defer stop()
	if *traces != "" {
		hitRatios(addr, strings.Split(*traces, ","))
		return
	}
	fmt.Println("| row | peer | throughput ratio [min max] | calls/s | client CPU µs/call | Redis CPU µs/call | Redis bytes/entry |\n|---|---|---|---|---|---|---|")
	for row := range strings.SplitSeq(*rows, ",") {
		compare(addr, row, strings.Split(*names, ","), *reps)
	}
}

// compare runs every peer in a process of its own, in turns, and prints the median turn.
func compare(addr, row string, names []string, reps int) {
	type turn struct{ ratio, rate, cpu, redisCPU, bytes float64 }
	turns := map[string][]turn{}
	for range reps {
		var reference float64
		for i, name := range names {
			peer, binary, other := strings.Cut(name, "@")
			if !other {
				binary = os.Args[0]
			}
			cmd := exec.Command(binary, "-child", addr, "-peers", peer, "-rows", row)
			cmd.Stderr = os.Stderr
			var t turn
			if n, _ := fmt.Sscan(string(must(cmd.Output())), &t.rate, &t.cpu, &t.redisCPU, &t.bytes); n == 0 {
				continue
			}
			if i == 0 {
				reference = t.rate
			}
			t.ratio = t.rate / reference
			turns[name] = append(turns[name], t)
		}
	}
	for _, name := range names {
		if ts := turns[name]; len(ts) > 0 {
			slices.SortFunc(ts, func(a, b turn) int { return int(1e6*(a.ratio-b.ratio) + (a.rate-b.rate)/1e3) })
			t := ts[len(ts)/2]
			fmt.Printf("| %s | %s | %.2f [%.2f %.2f] | %.0f | %.2f | %.2f | %.0f |\n", row, name, t.ratio, ts[0].ratio, ts[len(ts)-1].ratio, t.rate, t.cpu, t.redisCPU, t.bytes)
		}
	}
}

func startRedis() (addr string, stop func()) {
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	addr = l.Addr().String()
	l.Close()
	_, port, _ := net.SplitHostPort(addr)
	server := exec.Command("redis-server", "--bind", "127.0.0.1", "--port", port, "--save", "")
	must(0, server.Start())
	rdb := redis.NewClient(&redis.Options{Addr: addr, DialerRetries: 100, DialerRetryTimeout: 50 * time.Millisecond})
	defer rdb.Close()
	must(rdb.Ping(ctx).Result())
	return addr, func() { server.Process.Kill(); server.Wait() }
}
