package lock_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/alicebob/miniredis/v2"
	miniserver "github.com/alicebob/miniredis/v2/server"
	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/lock"
)

// connect starts a Redis for an example.
func connect() (rdb *redis.Client, end func()) {
	server, err := miniredis.Run()
	if err != nil {
		log.Fatal(err)
	}
	server.ClockTTL(true)
	server.Server().SetPreHook(func(peer *miniserver.Peer, command string, _ ...string) bool {
		if command == "INFO" { // Redlock reads the uptime, which miniredis does not report
			peer.WriteBulk("uptime_in_seconds:864000")
		}
		return command == "INFO"
	})
	rdb = redis.NewClient(&redis.Options{Addr: server.Addr()})
	return rdb, func() { rdb.Close(); server.Close() }
}

func Example() {
	rdb, end := connect()
	defer end()
	locker, err := lock.New(rdb, lock.Options{})
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()

	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	err = locker.Do(ctx, "stock", func(ctx context.Context, lease *lock.Lease) error {
		// ctx is canceled if the lock is lost. Send lease.Fence() with each write.
		return countStock(ctx, lease.Fence())
	})
	fmt.Println(err)
	// Output:
	// this process counts the stock: true
	// <nil>
}

func countStock(_ context.Context, fence uint64) error {
	fmt.Println("this process counts the stock:", fence > 0)
	return nil
}

func ExampleLocker_Once() {
	rdb, end := connect()
	defer end()
	locker, err := lock.New(rdb, lock.Options{})
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()

	ctx := context.Background()
	ran, err := locker.Once(ctx, "invoices", 24*time.Hour, func(ctx context.Context, lease *lock.Lease) error {
		// ctx is canceled if the lock is lost. Send lease.Fence() with each write.
		fmt.Println("this process writes the invoices of today:", lease.Fence() > 0)
		return nil
	})
	fmt.Println(ran, err)

	// Another instance starts the same job slightly later.
	ran, err = locker.Once(ctx, "invoices", 24*time.Hour, func(context.Context, *lock.Lease) error {
		panic("the work of today is done")
	})
	fmt.Println(ran, err)
	// Output:
	// this process writes the invoices of today: true
	// true <nil>
	// false <nil>
}

// An operator inspects and frees a lock whose holder is stuck.
func ExampleLocker_Free() {
	rdb, end := connect()
	defer end()
	locker, err := lock.New(rdb, lock.Options{})
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()
	ctx := context.Background()
	lease, err := locker.TryAcquireTTL(ctx, "stock", time.Hour)
	if err != nil {
		log.Fatal(err)
	}
	defer lease.Release(ctx)

	state, err := locker.Look(ctx, "stock")
	fmt.Println(state.Held, state.Left > 59*time.Minute, err)
	fmt.Println(locker.Free(ctx, "stock"))
	state, err = locker.Look(ctx, "stock")
	fmt.Println(state.Held, err)
	// Output:
	// true true <nil>
	// true <nil>
	// false <nil>
}

func ExampleLocker_TryAcquire() {
	rdb, end := connect()
	defer end()
	locker, err := lock.New(rdb, lock.Options{TTL: 30 * time.Second})
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()

	ctx := context.Background()
	lease, err := locker.TryAcquire(ctx, "nightly")
	if err != nil {
		log.Fatal(err)
	}
	defer lease.Release(ctx)

	_, err = locker.TryAcquire(ctx, "nightly")
	fmt.Println(errors.Is(err, lock.ErrBusy))
	// Output: true
}

func ExampleFlight() {
	rdb, end := connect()
	defer end()
	locker, err := lock.New(rdb, lock.Options{})
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()
	reports, err := lock.NewFlight[string](locker)
	if err != nil {
		log.Fatal(err)
	}

	// Concurrent callers in all processes share one execution.
	report, err := reports.Do(context.Background(), "2026-12", func(ctx context.Context) (string, error) {
		return "a report that takes a minute", nil
	})
	fmt.Println(report, err)
	// Output: a report that takes a minute <nil>
}

// With three independent servers, a lock survives the loss of one.
func ExampleNewRedlock() {
	var rdbs []redis.UniversalClient
	for range 3 {
		rdb, end := connect()
		defer end()
		rdbs = append(rdbs, rdb)
	}
	locker, err := lock.NewRedlock(rdbs, lock.Options{})
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()

	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	err = locker.Do(ctx, "import", func(ctx context.Context, lease *lock.Lease) error {
		fmt.Println("holding", lease.Name())
		return nil
	})
	fmt.Println(err)
	// Output:
	// holding import
	// <nil>
}

// The fencing token rejects a write if a later holder has already written:
//
//	UPDATE job SET state = $1, fence = $2 WHERE id = $3 AND fence <= $2
func ExampleFenceFromContext() {
	rdb, end := connect()
	defer end()
	locker, err := lock.New(rdb, lock.Options{})
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()

	write := func(ctx context.Context) { // in code that has no access to the lease
		fence, ok := lock.FenceFromContext(ctx)
		fmt.Println(fence > 0, ok)
	}
	_ = locker.Do(context.Background(), "job", func(ctx context.Context, _ *lock.Lease) error { write(ctx); return nil })
	// Output: true true
}

func ExampleLocker_Acquire() {
	rdb, end := connect()
	defer end()
	locker, err := lock.New(rdb, lock.Options{})
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()

	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second) // how long to wait for the lock
	defer cancel()
	lease, err := locker.Acquire(ctx, "nightly")
	if err != nil {
		log.Fatal(err)
	}
	defer lease.Release(context.WithoutCancel(ctx))
	fmt.Println("held:", lease.Err() == nil)
	// Output: held: true
}

// When a lock is lost, the lease's context is canceled with the reason.
func ExampleLostError() {
	rdb, end := connect()
	defer end()
	locker, err := lock.New(rdb, lock.Options{TTL: 200 * time.Millisecond})
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()
	lease, err := locker.TryAcquire(context.Background(), "nightly")
	if err != nil {
		log.Fatal(err)
	}

	rdb.FlushAll(context.Background()) // simulate data loss
	<-lease.Context().Done()
	var lost *lock.LostError
	if err := context.Cause(lease.Context()); errors.As(err, &lost) {
		fmt.Println(lost.Name, errors.Is(err, lock.ErrLost))
	}
	// Output: nightly true
}

func ExampleLocker_OncePer() {
	rdb, end := connect()
	defer end()
	locker, err := lock.New(rdb, lock.Options{})
	if err != nil {
		log.Fatal(err)
	}
	defer locker.Close()

	ctx, now := context.Background(), time.Date(2026, time.March, 31, 2, 0, 0, 0, time.UTC)
	ran, err := locker.OncePer(ctx, "invoices", lock.Month(now).Previous(), func(ctx context.Context, lease *lock.Lease, month lock.Period) error {
		fmt.Println("writing invoices for", month.Key) // ctx is canceled if the lock is lost
		return nil
	})
	fmt.Println(ran, err)
	fmt.Println(locker.Completed(ctx, "invoices", lock.Month(now).Previous()))
	// Output:
	// writing invoices for 2026-02
	// true <nil>
	// true <nil>
}
