package topology

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/transport"
)

// The read on the empty server creates an epoch, which must not invalidate the restored values.
func TestAuthoritative_SurvivesAnEmptyServerBeforeItsRestore(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d, tokens := standaloneDeployment(t), Bulk("token", 100)
	server, s := d.nodes()[0], d.open(t)
	setAll(t, s.revoked, tokens)
	d.snapshot()

	restore := server.HideSnapshot(t)
	d.goBack(t, s)
	newer := d.open(t)
	mustHave(t, s.revoked, tokens, 0)
	mustHave(t, newer.revoked, tokens, 0)

	restore()
	d.goBack(t, s, newer)
	for _, each := range []*service{s, newer, d.open(t)} {
		AwaitRepairs(t, each.client)
		mustHave(t, each.revoked, tokens, len(tokens))
	}
}

func TestAuthoritative_LosesOnlyTheValuesOfAnEmptyClusterNode(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d, c := clusterDeployment(t)
	s, voided, keys := d.open(t), Bulk("voided", 30), Bulk("session", 90)
	setAll(t, s.sessions, keys)
	setAll(t, s.undeclared, voided)
	MustDo(t, s.undeclared.InvalidateAll(t.Context()))
	setAll(t, s.undeclared, keys)
	MustDo(t, s.client.Close()) // so that only Redis remembers the epochs

	emptied := []*redistest.Server{c.NodeFor(EpochKey(d.namespace, "sessions")), c.NodeFor(EpochKey(d.namespace, "undeclared"))}
	for _, node := range slices.Compact(emptied) {
		node.RestartEmpty(t)
	}
	c.AwaitOK(t)

	s = d.open(t)
	for _, each := range []*cache.Cache[string, string]{s.sessions, s.undeclared} {
		lost := func(key string) bool { return slices.Contains(emptied, c.NodeFor(PhysicalKey(t, each, key))) }
		mustHave(t, each, keys, len(slices.DeleteFunc(slices.Clone(keys), lost)))
	}
	mustHave(t, s.undeclared, voided, 0)
}

// skewedClient returns a cluster client for which each node's clock is step ahead of the previous node's.
func skewedClient(t *testing.T, c *redistest.Cluster, step time.Duration, hooks ...redis.Hook) *redis.ClusterClient {
	return c.Client(t, func(o *redis.ClusterOptions) {
		o.ReadTimeout = Patience
		o.NewClient = func(options *redis.Options) *redis.Client {
			node := redis.NewClient(options)
			position := slices.Index(c.Addrs(), options.Addr)
			node.AddHook(redistest.NewShiftedClock(time.Duration(position-1) * step))
			for _, hook := range hooks {
				node.AddHook(hook)
			}
			return node
		}
	})
}

func TestAuthoritative_ClockDifferencesHideNoValue(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	c := redistest.SharedCluster(t)
	for _, step := range []time.Duration{50 * time.Millisecond, 2 * time.Hour} { // the latter exceeds the TTL
		d := newDeployment(t, clusterOf(c, Patience))
		d.namespace += fmt.Sprint(step)
		writer, reader := d.openOn(t, skewedClient(t, c, step)), d.openOn(t, skewedClient(t, c, step))
		for _, key := range Bulk("login", 100) {
			MustDo(t, writer.sessions.Set(t.Context(), key, V1))
			for _, s := range []*service{writer, reader} {
				mustRead(t, s.sessions, key, V1, cache.TierRedis)
			}
			Outcome(t, true)(reader.sessions.Replace(t.Context(), key, V2))
			MustDo(t, reader.sessions.Invalidate(t.Context(), key))
			mustHave(t, writer.sessions, []string{key}, 0)
		}
	}
}

// errDelayed is a reply, so that the circuit breaker lets every command reach the hook.
var errDelayed = transport.ScriptError("ERR delayed")

// A command that the network delays must not undo what has happened since its call gave up.
func TestAuthoritative_LateCommandsAreRefusedOnACluster(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	c := redistest.SharedCluster(t)
	d, ctx := newDeployment(t, clusterOf(c, Patience)), t.Context()
	const step = 30 * time.Second

	var delayed [][]any
	var delaying sync.Mutex
	delay := Interceptor(func(cmd redis.Cmder) error {
		delaying.Lock()
		defer delaying.Unlock()
		if !strings.HasPrefix(cmd.Name(), "eval") || !strings.Contains(StringArgs(cmd)[2], ":sessions:") {
			return nil
		}
		args := slices.Clone(cmd.Args())
		for i, arg := range args {
			if text, ok := arg.(*string); ok {
				args[i] = *text
			}
		}
		delayed = append(delayed, args)
		return errDelayed
	})
	slow, s := d.openOn(t, skewedClient(t, c, step, delay)), d.openOn(t, skewedClient(t, c, step))
	setAll(t, slow.undeclared, Bulk("loads the scripts", 30))
	MustDo(t, slow.undeclared.Invalidate(ctx, Bulk("loads the scripts", 30)...))

	added, set, invalidated := Bulk("added", 9), Bulk("set", 9), Bulk("invalidated", 9)
	for i := range added {
		_, err := slow.sessions.Add(ctx, added[i], V0)
		Outcome(t, true)(s.sessions.Add(ctx, added[i], V1))
		Must(s.sessions.Take(ctx, added[i]))
		if err = errors.Join(err, slow.sessions.Set(ctx, set[i], V0), slow.sessions.Invalidate(ctx, invalidated[i])); err == nil {
			t.Fatal("the calls have not failed")
		}
	}
	_ = slow.client.Close() // its invalidations are unconfirmed

	time.Sleep(slow.client.Config().WriteBudget + 200*time.Millisecond) // the delay
	setAll(t, s.sessions, invalidated)
	if want := len(added) + len(set) + len(invalidated); len(delayed) < want {
		t.Fatalf("%d commands were delayed, want %d", len(delayed), want)
	}
	for _, cmd := range delayed {
		MustDo(t, c.NodeFor(cmd[3].(string)).Admin().Do(ctx, cmd...).Err())
	}
	mustHave(t, s.sessions, slices.Concat(added, set), 0)
	mustHave(t, s.sessions, invalidated, len(invalidated))
}

// The last reply before the failure comes from the node whose clock is ahead, which must not move the other nodes' cutoffs.
func TestRetry_UsesTheClockOfItsKeysNode(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	c := redistest.SharedCluster(t)
	ahead := c.Addrs()[len(c.Addrs())-1]
	policies := map[string]cache.Policy{"authoritative": cache.Granting(time.Hour), "only copies": {TTL: time.Hour, LocalTTL: cache.Off}}
	for name, policy := range policies {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const step = 30 * time.Second
			ctx, config := t.Context(), Patient(cache.Config{Namespace: newDeployment(t, clusterOf(c, Patience)).namespace})
			var failing atomic.Bool
			fail := Interceptor(func(cmd redis.Cmder) error {
				if failing.Load() && strings.Contains(fmt.Sprint(StringArgs(cmd)), ":sessions:") {
					return errDelayed
				}
				return nil
			})
			cut := MustNew[string, string](t, Open(t, skewedClient(t, c, step, fail), config), "sessions", nil, policy)
			healthy := MustNew[string, string](t, Open(t, skewedClient(t, c, step), config), "sessions", nil, policy)
			removed, setAgain := Bulk("removed", 12), Bulk("set again", 12)
			all := slices.Concat(removed, setAgain)
			setAll(t, cut, all)
			last := slices.IndexFunc(all, func(key string) bool { return c.NodeFor(PhysicalKey(t, cut, key)).Addr() == ahead })
			MustDo(t, cut.Set(ctx, all[last], V1))

			failing.Store(true)
			MustBe(t, cut.Invalidate(ctx, all...), cache.ErrUnconfirmed)
			time.Sleep(step / 15) // a retry knows the time of its call only to within a round trip
			setAll(t, healthy, setAgain)
			failing.Store(false)

			Eventually(t, "the retries are confirmed", func() bool { return cut.Stats().UnconfirmedKeys == 0 })
			for _, key := range all { // unless it is authoritative, a cache hides a value whose time seems to be in the future
				physical := PhysicalKey(t, cut, key)
				exists := Must(c.NodeFor(physical).Admin().Exists(ctx, physical).Result()) == 1
				if exists != slices.Contains(setAgain, key) {
					t.Errorf("%q exists: %v", key, exists)
				}
			}
		})
	}
}

func TestWaitReplicas_ShortfallIsUnknown(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	primary, ctx := redistest.Start(t), t.Context()
	replica := primary.Replica(t)
	policy := cache.Granting(time.Hour)
	policy.WaitReplicas = 1
	open := func(budget time.Duration) *cache.Cache[string, string] {
		client := Open(t, primary.Client(t), cache.Config{ReadBudget: Patience, WriteBudget: budget})
		return MustNew[string, string](t, client, "sessions", nil, policy)
	}
	calls := func(c *cache.Cache[string, string]) []error {
		errs := []error{c.Set(ctx, "k", V1)}
		_, err := c.Replace(ctx, "k", V2)
		errs = append(errs, err)
		_, err = c.Take(ctx, "k")
		errs = append(errs, err)
		_, err = c.Add(ctx, "k", V3)
		errs = append(errs, err)
		_, err = c.Add(ctx, "k", V3) // finds the value, which may not be replicated
		return append(errs, err, c.Invalidate(ctx, "k"), c.Invalidate(ctx, "k"), c.InvalidateAll(ctx))
	}

	patient := open(Patience)
	MustDo(t, errors.Join(calls(patient)...))
	MustDo(t, patient.Set(ctx, "replicated", V1))
	if replica.Admin().Exists(ctx, PhysicalKey(t, patient, "replicated")).Val() != 1 {
		t.Error("Set has returned before the replica had the value")
	}

	if found := findings(ctx, patient.Client(), "WaitReplicas"); found != nil {
		t.Errorf("with a replica, the findings are %q", found)
	}

	replica.CutReplication(t)
	hasty := open(time.Second)
	for i, err := range calls(hasty) {
		if !errors.Is(err, cache.ErrUnknown) {
			t.Errorf("call %d: %v, want ErrUnknown", i, err)
		}
	}
	if found := findings(ctx, hasty.Client(), "0 of 1 replicas"); len(found) != 1 {
		t.Errorf("the findings are %q", found)
	}
}

func TestWaitReplicas_WaitsOnTheNodeOfEachKey(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	c := redistest.StartCluster(t)
	policy := cache.Denying(time.Hour)
	policy.WaitReplicas = 1
	open := func(budget time.Duration) *cache.Cache[string, string] {
		return MustNew[string, string](t, Open(t, c.Client(t), cache.Config{ReadBudget: Patience, WriteBudget: budget}), "revoked", nil, policy)
	}
	values := map[string]string{}
	for _, key := range Bulk("token", 30) {
		values[key] = V1
	}

	failed, _ := errors.AsType[*cache.KeyErrors[string]](open(time.Second).SetMany(t.Context(), values))
	if failed == nil || len(failed.ByKey) != len(values) || !errors.Is(failed, cache.ErrUnknown) {
		t.Errorf("without replicas: %v", failed)
	}
	if found := findings(t.Context(), open(time.Second).Client(), "WaitReplicas"); len(found) != 1 {
		t.Errorf("without replicas, the findings are %q", found)
	}
	c.Replicate(t)
	MustDo(t, open(Patience).SetMany(t.Context(), values))
}

func TestWaitAOF_NeedsASyncedFile(t *testing.T) {
	policy := cache.Granting(time.Hour)
	policy.WaitAOF = true
	for _, appendOnly := range []string{"yes", "no"} {
		server := redistest.Start(t, "--appendonly", appendOnly, "--appendfsync", "always")
		sessions := MustNew[string, string](t, Open(t, server.Client(t), Patient(cache.Config{})), "sessions", nil, policy)
		supported := server.Admin().Do(t.Context(), "waitaof", 0, 0, 1).Err() == nil

		err := sessions.Set(t.Context(), "k", V1)
		if found := findings(t.Context(), sessions.Client(), "WaitAOF"); (found != nil) != (err != nil) {
			t.Errorf("appendonly %s: Set returns %v, and the findings are %q", appendOnly, err, found)
		}
		if supported && appendOnly == "yes" {
			MustDo(t, err)
		} else if !errors.Is(err, cache.ErrUnknown) || !strings.Contains(err.Error(), "waitaof") {
			t.Errorf("appendonly %s: %v; want an ErrUnknown that names the command", appendOnly, err)
		}
	}
}

func TestWaitAOF_FindingAlsoNamesTheMissingReplica(t *testing.T) {
	policy := cache.Granting(time.Hour)
	policy.WaitAOF = true
	policy.WaitReplicas = 1
	server := redistest.Start(t, "--appendonly", "yes", "--appendfsync", "always")
	client := Open(t, server.Client(t), cache.Config{ReadBudget: Patience, WriteBudget: time.Second})
	MustNew[string, string](t, client, "sessions", nil, policy)
	if found := findings(t.Context(), client, "Policy.WaitReplicas and Policy.WaitAOF"); len(found) != 1 {
		t.Errorf("the findings are %q", client.Check(t.Context()))
	}
}

func TestWaitReplicas_FindingAsksForADeniedCommand(t *testing.T) {
	policy := cache.Granting(time.Hour)
	policy.WaitReplicas = 1
	server := redistest.Start(t)
	MustDo(t, server.Admin().Do(t.Context(), "acl", "setuser", "default", "-wait").Err())
	client := Open(t, server.Client(t), Patient(cache.Config{}))
	MustNew[string, string](t, client, "sessions", nil, policy)
	if found := findings(t.Context(), client, "grant the Redis user that command"); len(found) != 1 {
		t.Errorf("the findings are %q", client.Check(t.Context()))
	}
}
