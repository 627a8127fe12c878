package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/cache/internal/rollback"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/transport"
)

type doctor struct {
	rdb       redis.UniversalClient
	id        string // names every cache, lock, limiter and stream
	namespace string
	timeout   time.Duration

	out     io.Writer
	secrets []string
	failed  bool
}

type verdict string

const (
	works    verdict = "ok"
	note     verdict = "note"
	degraded verdict = "DEGRADED"
	fails    verdict = "FAIL"
)

func (d *doctor) report(v verdict, subject, detail string) {
	d.failed = d.failed || v == fails
	for _, secret := range d.secrets {
		if secret != "" {
			detail = strings.ReplaceAll(detail, secret, "***")
		}
	}
	fmt.Fprintln(d.out, strings.TrimSpace(fmt.Sprintf("%-9s%-13s%s", v, subject, strings.ReplaceAll(detail, "\n", "; "))))
}

// step runs one test. pkg is the package that documents its permissions.
func (d *doctor) step(ctx context.Context, subject, pkg string, test func(context.Context) error) {
	ctx, cancel := context.WithTimeout(ctx, d.timeout)
	defer cancel()
	if err := test(ctx); err != nil {
		d.fail(subject, pkg, err)
	} else {
		d.report(works, subject, "")
	}
}

func (d *doctor) fail(subject, pkg string, err error) {
	detail := err.Error()
	if r, ok := transport.Diagnose(err); ok {
		detail = r.What // Check has reported the remedy
	} else if class := transport.Classify(err); class != transport.Reply && class.Remedy(pkg) != "" {
		detail += ": " + class.Remedy(pkg)
		if class == transport.Denied && d.namespace == d.id {
			detail += "; if the ACL limits keys, pass -namespace"
		}
	}
	d.report(fails, subject, detail)
}

// failConnection explains a failure of the first command in terms of the URL.
func (d *doctor) failConnection(err error) {
	var advice string
	switch {
	case redis.IsAuthError(err):
		advice = "check user:password@ in the URL; with Sentinel, pass the primary's credentials as &username=USER&password=PASSWORD"
	case redis.HasErrorPrefix(err, "unknown command"):
		advice = "if this is a Sentinel, append ?master_name=NAME"
	case errors.Is(err, io.EOF):
		advice = "the server closed the connection; it may require TLS (rediss://), or be a proxy that disconnects on HELLO, such as Twemproxy, which is unsupported"
	default:
		d.fail("connection", "cache", err)
		return
	}
	d.report(fails, "connection", strings.TrimRight(err.Error(), ". ")+": "+advice)
}

func (d *doctor) examine(ctx context.Context) {
	if err := d.describe(ctx); err != nil {
		d.failConnection(err)
		return
	}
	s, err := d.openService()
	defer d.cleanUp(s)
	defer s.close()
	if err != nil {
		d.fail("cache", "cache", err)
		return
	}
	for _, f := range s.writer.Client().Check(ctx) {
		d.report(map[cache.Severity]verdict{cache.SeverityError: fails, cache.SeverityWarning: degraded}[f.Severity], "check", f.String())
	}
	d.step(ctx, "cache", "cache", s.testKeys)
	d.step(ctx, "tags", "cache", s.testTags)
	d.step(ctx, "bus", "invalidation", s.testBus)
	d.step(ctx, "locks", "lock", d.testLocks)
	d.step(ctx, "rate limits", "ratelimit", d.testLimits)
	d.step(ctx, "streamfeed", "streamfeed", func(ctx context.Context) error { return d.testFeed(ctx, s) })
}

// describe reports the version, latency and eviction policy.
func (d *doctor) describe(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*d.timeout)
	defer cancel()
	trips := make([]time.Duration, 5)
	for i := range trips {
		began := time.Now()
		if err := d.rdb.Get(ctx, keys.NewLayout(d.namespace, d.id).EpochKey).Err(); err != nil && err != redis.Nil {
			return err
		}
		trips[i] = time.Since(began).Round(time.Microsecond)
	}
	slices.Sort(trips)
	latency := trips[len(trips)/2]
	info := d.rdb.Info(ctx).Val()
	evicting, onlySnapshots := d.storage(ctx)
	policy := cmp.Or(evicting, transport.InfoField(info, "maxmemory_policy"), "unknown")
	d.report(works, "connection", fmt.Sprintf("version %s, median latency %v, eviction policy %s",
		cmp.Or(transport.InfoField(info, "valkey_version"), transport.InfoField(info, "redis_version"), "unknown"), latency, policy))
	if latency > 20*time.Millisecond {
		d.report(degraded, "latency", fmt.Sprintf("set the Budget options to at least %v; the defaults start at 50ms", (3*latency).Round(time.Millisecond)))
	}
	if evicting != "" { // that is right or wrong depending on the application, which the doctor does not know
		d.report(note, "eviction", "when full, this server evicts keys: "+transport.EvictionRule)
	}
	if onlySnapshots {
		d.report(note, "persistence", "this server has only snapshots: "+transport.SnapshotRule)
	}
	return nil
}

// storage returns the policy of a primary that may evict keys, or "", and reports whether one has only snapshots.
func (d *doctor) storage(ctx context.Context) (evictionPolicy string, onlySnapshots bool) {
	calls := transport.New(d.rdb, d.budget())
	defer calls.Close(d.timeout)
	infos, _ := calls.Info(ctx, "memory") // the steps report an unreachable primary
	return transport.EvictionPolicy(infos), calls.OnlySnapshots(ctx)
}

// marksKeys returns the keys in which the clients of a service have stored their marks.
func (d *doctor) marksKeys(ctx context.Context, s *service) (all []string) {
	if len(s.clients) == 0 {
		return nil
	}
	calls := transport.New(d.rdb, d.budget())
	defer calls.Close(d.timeout)
	backend := store.Redis{Namespace: d.namespace, Read: calls, Topology: calls.Topology()}
	for _, marks := range backend.MarksKeys(ctx) {
		all = append(all, rollback.Keys(marks)...)
	}
	return all
}

// cleanUp deletes the keys without a TTL by name, and scans for the others. In an existing namespace,
// it leaves the keys that the application shares.
func (d *doctor) cleanUp(s *service) {
	ctx, cancel := context.WithTimeout(context.Background(), d.timeout)
	defer cancel()
	permanent := []string{d.stream()}
	caches := []string{d.id, d.id + taggedSuffix}
	if d.namespace == d.id {
		permanent = append(permanent, keys.TagSetKey(d.id))
		permanent = append(permanent, d.marksKeys(ctx, s)...)
		caches = append(caches, keys.CanaryName)
	}
	topology := transport.TopologyOf(d.rdb)
	for _, name := range caches {
		layout := keys.NewLayout(d.namespace, name)
		permanent = append(permanent, layout.EpochKey)
		if topology.Clustered {
			permanent = append(permanent, store.EpochCopyKeys(layout)...)
		}
	}
	unlink := func(keys []string) error {
		pipe := d.rdb.Pipeline()
		for _, key := range keys {
			pipe.Unlink(ctx, key)
		}
		_, err := pipe.Exec(ctx)
		return err
	}
	if err := unlink(permanent); err != nil {
		d.report(degraded, "cleanup", fmt.Sprintf("%v: delete the keys that match *%s*", err, d.id))
		return
	}
	scan := func(ctx context.Context, node *redis.Client) error {
		keys := node.Scan(ctx, 0, "*"+d.id+"*", 1000).Iterator()
		found := slices.Collect(keys.Vals(ctx))
		return errors.Join(keys.Err(), unlink(found))
	}
	var err error
	if topology.Clustered {
		err = transport.ClusterOf(topology).ForEachMaster(ctx, scan)
	} else {
		err = scan(ctx, transport.SingleOf(topology))
	}
	if err != nil {
		d.report(works, "cleanup", "SCAN did not complete; the remaining keys expire within about an hour")
	}
}
