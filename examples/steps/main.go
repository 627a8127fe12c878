// Steps turns a plain SQL handler into a service that survives Redis and database outages. It measures
// each of the ten steps under the same load.
//
//	go run -C examples ./steps
//
// Redis and the database are embedded, with 2 ms of simulated query latency. steps.go contains the
// steps in order.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/signal"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9/logging"
)

func main() {
	logging.Disable() // some steps stop Redis, and go-redis would log each failed connection
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if _, err := run(ctx, os.Stdout, time.Second); err != nil {
		fmt.Fprintln(os.Stderr, "steps:", err)
		os.Exit(1)
	}
}

// step is one state of the service.
type step struct {
	title string
	open  func(*world) (service, error)
	fault func(*world) // injected halfway through; may be nil
}

// service is the interface that the load generator calls.
type service interface {
	// page returns five products.
	page(ctx context.Context, user string, ids []int64) (map[int64]Product, error)
	// setPrice commits a new price.
	setPrice(ctx context.Context, id int64) error
	close() error
}

// measured is the result of a step.
type measured struct {
	answers, queries, old, stale, failed int64
	missing                              int64 // the queries for products that do not exist
	p50, p99                             time.Duration
	took                                 time.Duration
}

const (
	callers    = 8
	products   = 200
	perPage    = 5
	writeEvery = 10                   // pages
	minPages   = 400                  // per step, however slow the machine
	pause      = 4 * time.Millisecond // between a caller's pages
)

// run measures and prints every step. Each lasts at least the given time and minPages.
func run(ctx context.Context, out io.Writer, each time.Duration) (all []measured, err error) {
	fmt.Fprintf(out, "%d callers read pages of %d products. After every tenth page, one sets a price.\n\n", callers, perPage)
	fmt.Fprintf(out, "%-60s %8s %8s %9s %9s %6s %6s %7s\n", "step", "pages", "queries", "p50", "p99", "old", "stale", "failed")
	for i, s := range steps {
		m, err := measure(ctx, s, each)
		if err != nil {
			return all, fmt.Errorf("step %d: %w", i+1, err)
		}
		all = append(all, m)
		fmt.Fprintf(out, "%2d. %-56s %8d %8d %9v %9v %6d %6d %7d\n", i+1, s.title, m.answers, m.queries,
			m.p50.Round(10*time.Microsecond), m.p99.Round(10*time.Microsecond), m.old, m.stale, m.failed)
	}
	fmt.Fprint(out, `
old     pages with a price that had been replaced before the request
stale   expired products that were served and marked as stale
failed  pages that returned an error
`)
	return all, nil
}

// measure runs a service in a new world, for at least the given time and minPages.
func measure(ctx context.Context, s step, each time.Duration) (m measured, err error) {
	w, err := newWorld(ctx)
	if err != nil {
		return m, err
	}
	defer func() { err = errors.Join(err, w.close()) }()
	svc, err := s.open(w)
	if err != nil {
		return m, err
	}

	var mu sync.Mutex
	var waits []time.Duration // guarded by mu
	var asked, old, failed atomic.Int64
	var versions [products + 1]atomic.Int64 // the minimum versions that readers must see
	var halfWay sync.Once
	began := time.Now()
	past := func(part int64) bool { // reports whether one or both halves of the step are over
		return time.Since(began) >= each*time.Duration(part)/2 && asked.Load() >= minPages*part/2
	}
	var all sync.WaitGroup
	for c := range callers {
		all.Go(func() {
			for ctx.Err() == nil && !past(2) {
				if s.fault != nil && past(1) {
					halfWay.Do(func() { s.fault(w) })
				}
				ids := make([]int64, perPage)
				for i := range ids {
					ids[i] = 1 + min(rand.Int64N(products), rand.Int64N(products)) // low IDs are more popular
				}
				var least [perPage]int64
				for i, id := range ids {
					least[i] = versions[id].Load()
				}
				began := time.Now()
				page, err := svc.page(ctx, fmt.Sprint("user", c), ids)
				took := time.Since(began)
				if err != nil {
					failed.Add(1)
				} else {
					mu.Lock()
					waits = append(waits, took)
					mu.Unlock()
				}
				for i, id := range ids {
					if p, ok := page[id]; ok && p.Version < least[i] {
						old.Add(1)
						break
					}
				}
				if asked.Add(1)%writeEvery == 0 {
					id := 1 + rand.Int64N(10)
					if svc.setPrice(ctx, id) == nil {
						versions[id].Add(1) // from now on, the old price counts as stale
					}
				}
				time.Sleep(pause)
			}
		})
	}
	all.Wait()
	m.took = time.Since(began)
	err = svc.close()
	slices.Sort(waits)
	m.answers, m.failed = int64(len(waits)), failed.Load()
	m.queries, m.missing, m.old, m.stale = w.queries.Load(), w.missing.Load(), old.Load(), w.stale.Load()
	if n := len(waits); n > 0 {
		m.p50, m.p99 = waits[n/2], waits[n*99/100]
	}
	return m, err
}
