package history

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

var (
	seed   = flag.Uint64("history.seed", 0, "seed for the workers and faults; 0 uses the clock")
	ops    = flag.Int("history.ops", 25_000, "minimum number of checked reads per topology")
	faults = flag.Int("history.faults", 8, "minimum number of times that each fault is injected")
)

// world is one history: a Redis, a database, and instances.
type world struct {
	topology  *topology
	source    database
	namespace string
	check     *checker
	proxies   []*redistest.Proxy
	member    *member
	random    *rand.Rand // for the faults
	keys      []string   // shared by all workers
	lastFault atomic.Int64
	commits   atomic.Int64
}

func TestHistory_MeetsGuarantees_Long(t *testing.T) {
	redistest.Slow(t)
	if *seed == 0 {
		*seed = uint64(time.Now().UnixNano())
	}
	var answers, wrong int64
	for _, kind := range []struct {
		name  string
		start func(testing.TB) *topology
	}{{"standalone", standalone}, {"Sentinel", sentinel}, {"cluster", cluster}} {
		t.Run(kind.name, func(t *testing.T) {
			check := history(t, kind.start, *faults)
			answers += check.answers.Load()
			wrong += check.wrong.Load()
		})
	}
	t.Logf("%d answers in all, %d of them wrong", answers, wrong)
}

func TestHistory_RestrictedServers_Long(t *testing.T) {
	redistest.Slow(t)
	*seed = cmp.Or(*seed, rand.Uint64())
	for name, profile := range map[string]redistest.Profile{
		"managed": redistest.NoScriptInfo | redistest.ShardedPublish | redistest.ManySlots, "sharding proxy": redistest.ShardingProxy,
	} {
		t.Run(name, func(t *testing.T) {
			history(t, func(t testing.TB) *topology { return restricted(t, profile) }, max(1, *faults/4))
		})
	}
}

const (
	sharedKeys = 24
	calmKeys   = 6
	allKeys    = 6 // in a second cache
	tagKeys    = 6 // in a third cache
	feedKeys   = 6 // changed only by external writers
	seedKeys   = 3 // for Set: each has one writer
	workersOf  = 2 // per instance
)

func history(t *testing.T, start func(testing.TB) *topology, faults int) *checker {
	t.Logf("seed %d", *seed)
	w := &world{
		topology: start(t), namespace: "history", random: rand.New(rand.NewPCG(*seed, 0)),
		source: database{redistest.Shared(t).Client(t)},
	}
	kind, _, _ := strings.Cut(w.topology.where, " ") // they share the database
	var seeds []string
	for i := range sharedKeys {
		w.keys = append(w.keys, fmt.Sprintf("%s-%d", kind, i))
	}
	for i := range seedKeys {
		seeds = append(seeds, fmt.Sprintf("%s-seed-%d", kind, i))
	}
	var calm []string
	for i := range calmKeys {
		calm = append(calm, fmt.Sprintf("%s-calm-%d", kind, i))
	}
	var atOnce []string
	for i := range allKeys {
		atOnce = append(atOnce, fmt.Sprintf("%s-all-%d", kind, i))
	}
	var tagged []string
	for i := range tagKeys {
		tagged = append(tagged, fmt.Sprintf("%s-tag-%d", kind, i))
	}
	var fed []string
	for i := range feedKeys {
		fed = append(fed, fmt.Sprintf("%s-feed-%d", kind, i))
	}
	all := slices.Concat(w.keys, calm, seeds, atOnce, tagged, fed)
	nestedKeys := []string{kind + "-nested-0", kind + "-nested-1", kind + "-nested-2"}
	w.check = newChecker(t, bound, slices.Concat(all, nestedKeys))
	for _, key := range slices.Concat(all, nestedKeys) {
		w.commit(t.Context(), key)
	}
	instances := w.openAll(t)

	ctx, stop := context.WithCancel(t.Context())
	var working sync.WaitGroup
	for i, in := range instances {
		for n := range workersOf {
			random := rand.New(rand.NewPCG(*seed, uint64(1+i*workersOf+n)))
			working.Go(func() { w.work(ctx, in, random) })
		}
	}
	for i, key := range seeds {
		working.Go(func() { w.seed(ctx, instances[i].(*local), key) })
	}
	working.Go(func() { w.calm(ctx, instances[2], calm) })
	working.Go(func() { w.churn(ctx, slices.Concat(w.keys, tagged), rand.New(rand.NewPCG(*seed, 300))) })
	working.Go(func() { w.writeGroups(ctx, instances, atOnce, rand.New(rand.NewPCG(*seed, 200))) })
	working.Go(func() { w.writeGroups(ctx, instances, tagged, rand.New(rand.NewPCG(*seed, 201))) })
	log := &changes{w: w, in: instances[1].(*local), next: make(chan change, 100), random: rand.New(rand.NewPCG(*seed, 400))}
	working.Go(func() { w.follow(ctx, log) })
	working.Go(func() { w.foreign(ctx, log, fed, rand.New(rand.NewPCG(*seed, 401))) })
	working.Go(func() { w.updateConcurrently(ctx, instances, fed, rand.New(rand.NewPCG(*seed, 402))) })
	for i, in := range instances {
		working.Go(func() {
			w.watch(ctx, in, slices.Concat(calm, atOnce, tagged, fed), rand.New(rand.NewPCG(*seed, uint64(100+i))))
		})
	}
	for i, in := range instances[:2] {
		n, random := w.nest(t, in.(*local)), rand.New(rand.NewPCG(*seed, uint64(500+i)))
		working.Go(func() { w.readConsistently(ctx, n, slices.Concat(w.keys, atOnce, tagged), nestedKeys, random) })
		working.Go(func() { w.transact(ctx, n, nestedKeys, rand.New(rand.NewPCG(*seed, uint64(600+i)))) })
	}
	if *lasting > 0 {
		w.prove(ctx, &working, instances, slices.Concat(w.keys, calm, atOnce, tagged, fed), log)
	}
	working.Go(func() { w.look(ctx, slices.Concat(w.keys, calm, atOnce, fed)) })
	began := time.Now()
	seen := w.inject(t, faults, *ops)
	stop()
	working.Wait()
	t.Logf("%v: %d writes, %d answers, %d of them wrong; faults %v", time.Since(began).Round(time.Second), w.commits.Load(), w.check.answers.Load(), w.check.wrong.Load(), seen)
	for _, in := range instances {
		if l, ok := in.(*local); ok && *lasting == 0 {
			t.Logf("%s: gaps %v, %+v; InvalidateAll: %+v; by tag: %+v", l.label, l.client.Bus().Health().Gaps, l.rows.Stats(), l.all.Stats(), l.tagged.Stats())
		}
	}
	w.agree(t, instances, all)
	return w.check
}

// openAll opens the instances: two with a local tier and one without, and one in another process.
func (w *world) openAll(t testing.TB) (instances []instance) {
	for label, near := range []bool{true, true, false} {
		rdb := w.topology.client
		if w.topology.through != nil && label < 2 {
			p := redistest.NewProxy(t, w.topology.upstream)
			w.proxies = append(w.proxies, p)
			rdb = func(t testing.TB) redis.UniversalClient { return w.topology.through(t, p) }
		}
		instances = append(instances, w.openLocal(t, "instance "+strconv.Itoa(label), rdb(t), near))
	}
	w.member = w.startMember(t, "member")
	return append(instances, w.member)
}

// detection bounds the time to detect a message lost between two nodes, on a busy machine.
const detection = 2*heartbeat + 2*writeBudget

// receivedMark records that an instance has received a mark.
func (w *world) receivedMark(instance, mark string) {
	key, text, _ := strings.Cut(mark, "/")
	version, err := strconv.Atoi(text)
	if err != nil {
		w.check.t.Errorf("invalid mark %q", mark)
		return
	}
	// Between cluster nodes, a message can be lost while its mark arrives. The publisher's next announcement
	// reveals that.
	if w.topology.cluster && time.Now().UnixNano() < w.lastFault.Load()+int64(detection) {
		return
	}
	w.check.raise(w.check.now(), instance, key, version, "had been notified")
}
