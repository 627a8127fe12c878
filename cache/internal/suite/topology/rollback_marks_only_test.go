package topology

import (
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// In these tests Redis loses the marks of a process, and no process has heard of all that happened since the data. What the
// sessions then need depends on whether a change was lost too.

var logins = Bulk("login", 50)

// mustKeepLogins checks that the services have logged nobody out.
func mustKeepLogins(t *testing.T, services ...*service) {
	t.Helper()
	for _, s := range services {
		awaitReplay(t, s.client)
		AwaitRepairs(t, s.client)
		mustHave(t, s.sessions, logins, len(logins))
	}
}

// mustReportNoLoss checks that they have not alarmed an operator either.
func mustReportNoLoss(t *testing.T, services ...*service) {
	t.Helper()
	for _, s := range services {
		if found := findings(t.Context(), s.client, "has lost"); found != nil || s.log.Count("level=ERROR") > 0 {
			t.Errorf("the findings are %q, and the log is:\n%s", found, s.log)
		}
	}
}

// mustEndLogins checks that a service has emptied its sessions.
func mustEndLogins(t *testing.T, s *service) {
	t.Helper()
	awaitReplay(t, s.client)
	AwaitRepairs(t, s.client)
	mustHave(t, s.sessions, logins, 0)
}

// logInBeforeSnapshot returns the process that has stored the logins.
func (d *deployment) logInBeforeSnapshot(t *testing.T) *service {
	s := d.open(t)
	setAll(t, s.sessions, logins)
	setAll(t, s.sessions, removedKeys)
	MustDo(t, s.sessions.Invalidate(t.Context(), "earlier logout"))
	d.snapshot()
	return s
}

// deploy replaces a process, and lets none run in between.
func (d *deployment) deploy(t *testing.T, old *service) *service {
	MustDo(t, old.client.Close())
	return d.open(t)
}

// resubscribe breaks the subscription of a service, and waits for the next one.
func (d *deployment) resubscribe(t *testing.T, s *service) {
	subscriptions := func() uint64 { return s.client.Bus().Health().Gaps["subscribed"] }
	before := subscriptions()
	d.killSubscriptions(t)
	Eventually(t, "a new subscription", func() bool { return subscriptions() > before && s.client.Bus().Live() })
}

func TestRollback_OfADeployLogsNobodyOut(t *testing.T) {
	onEachDeployment(t, func(t *testing.T, d *deployment) {
		s := d.deploy(t, d.logInBeforeSnapshot(t))
		d.goBack(t, s)
		mustKeepLogins(t, s)
		mustReportNoLoss(t, s)
	})
}

func TestRollback_OfAReconnectLogsNobodyOut_Long(t *testing.T) {
	onEachDeployment(t, func(t *testing.T, d *deployment) {
		s := d.logInBeforeSnapshot(t)
		d.resubscribe(t, s)
		d.goBack(t, s)
		mustKeepLogins(t, s)
		mustReportNoLoss(t, s)
	})
}

func TestRollback_AfterADeployEmptiesOnlyForAnUnknownLogout_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	nothing := func(*testing.T, *service) {}
	logIn := func(t *testing.T, s *service) { setAll(t, s.sessions, []string{"lost login"}) }
	logOut := func(t *testing.T, s *service) { MustDo(t, s.sessions.Invalidate(t.Context(), removedKeys...)) }
	for name, test := range map[string]struct {
		beforeDeploy, afterDeploy func(*testing.T, *service)
		empties                   bool
	}{
		"a login":                        {logIn, nothing, false},
		"a known logout":                 {nothing, logOut, false},
		"an unknown logout":              {logOut, nothing, true},
		"a Take":                         {func(t *testing.T, s *service) { Must(s.sessions.Take(t.Context(), removedKeys[0])) }, nothing, true},
		"an overwrite":                   {func(t *testing.T, s *service) { setAll(t, s.sessions, removedKeys[:1]) }, nothing, true},
		"a Replace":                      {func(t *testing.T, s *service) { Must(s.sessions.Replace(t.Context(), removedKeys[0], V2)) }, nothing, true},
		"an InvalidateAll":               {func(t *testing.T, s *service) { MustDo(t, s.sessions.InvalidateAll(t.Context())) }, nothing, true},
		"a later expiry":                 {extendFor(time.Hour), nothing, false},
		"an earlier expiry":              {extendFor(time.Minute), nothing, true},
		"an overwritten cart":            {func(t *testing.T, s *service) { setAll(t, s.undeclared, []string{"cart", "cart"}) }, nothing, false},
		"a lifted revocation":            {func(t *testing.T, s *service) { MustDo(t, s.revoked.Invalidate(t.Context(), "token")) }, nothing, false},
		"a delete without Policy.Access": {func(t *testing.T, s *service) { MustDo(t, s.undeclared.Invalidate(t.Context(), "k")) }, nothing, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := standaloneDeployment(t)
			old := d.logInBeforeSnapshot(t)
			test.beforeDeploy(t, old)
			s := d.deploy(t, old)
			test.afterDeploy(t, s)
			d.goBack(t, s)

			if test.empties {
				mustEndLogins(t, s)
			} else {
				mustKeepLogins(t, s)
			}
			if name == "a known logout" {
				mustHave(t, s.sessions, removedKeys, 0)
			}
			if found := findings(t.Context(), s.client, "has lost the changes"); found == nil {
				t.Error("the loss is not reported")
			}
		})
	}
}

func extendFor(life time.Duration) func(*testing.T, *service) {
	return func(t *testing.T, s *service) {
		Outcome(t, true)(s.sessions.Extend(t.Context(), removedKeys[0], time.Now().Add(life)))
	}
}

// The process has subscribed in time, but a job without a bus sends no message.
func TestRollback_EmptiesForALogoutWithoutAMessage_Long(t *testing.T) {
	onEachDeployment(t, func(t *testing.T, d *deployment) {
		s := d.deploy(t, d.logInBeforeSnapshot(t))
		job := Open(t, d.client(t, new(dialGate), 0), Patient(cache.Config{Namespace: d.namespace, Heartbeat: cache.Off}))
		MustDo(t, MustNew[string, string](t, job, "sessions", nil, cache.Granting(time.Hour)).Invalidate(t.Context(), removedKeys[0]))
		MustDo(t, job.Close())
		d.goBack(t, s)
		mustEndLogins(t, s)
	})
}

// A process can keep storing marks without its subscription, as when the cluster node of the bus fails first.
func TestRollback_EmptiesForALogoutWhileTheSubscriptionIsDown(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d, dials := standaloneDeployment(t), new(dialGate)
	s := d.openOn(t, d.client(t, dials, 0))
	writer := d.logInBeforeSnapshot(t)

	dials.shut.Store(true)
	d.killSubscriptions(t)
	Eventually(t, "the loss of the subscription", func() bool { return !s.client.Bus().Live() })
	MustDo(t, writer.sessions.Invalidate(t.Context(), logins[0]))
	MustDo(t, writer.client.Close())
	AwaitMarks(t, s.client)

	d.crash()
	dials.shut.Store(false)
	d.recover()
	mustEndLogins(t, s)
}

// The first mark of a process can precede the subscription of its cache.
func TestRollback_EmptiesForALogoutDuringTheStartup(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d := standaloneDeployment(t)
	old := d.logInBeforeSnapshot(t)
	s := &service{client: Open(t, d.nodes()[0].Client(t), Patient(cache.Config{Namespace: d.namespace, Heartbeat: 500 * time.Millisecond}))}
	Eventually(t, "the first mark", func() bool { return KnownMasters(s.client) == 1 && s.client.Bus().Live() })
	MustDo(t, old.sessions.Invalidate(t.Context(), logins[0]))
	Eventually(t, "the message", func() bool { return s.client.Bus().Health().Received > 0 })
	s.sessions = MustNew[string, string](t, s.client, "sessions", nil, cache.Granting(time.Hour))
	MustDo(t, old.client.Close())

	d.goBack(t, s)
	mustEndLogins(t, s)
}

// The younger process has heard of the first replay, but cannot repeat it.
func TestRollback_SecondRestartEmptiesForALostReplay(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d := standaloneDeployment(t)
	old, refusing := d.openRefusable(t)
	setAll(t, old.sessions, logins)
	d.snapshot()
	MustDo(t, old.sessions.Invalidate(t.Context(), logins[0]))
	AwaitMarks(t, old.client)
	refusing.Store(true)
	d.crash()
	d.recover()

	s := d.open(t)
	refusing.Store(false)
	awaitReplay(t, old.client)
	MustDo(t, old.client.Close())
	d.goBack(t, s)
	mustEndLogins(t, s)
}

func TestFailover_PlannedOneLogsNobodyOut(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	for name, deploys := range map[string]bool{"of an idle service": false, "while the only instance starts": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d, sentinel := sentinelDeploymentOf(t)
			s := d.logInBeforeSnapshot(t) // the replica stops following, as it does when it is promoted
			if deploys {
				s = d.deploy(t, s)
			}
			AwaitMarks(t, s.client)
			sentinel.Failover(t)
			mustKeepLogins(t, s)
			mustReportNoLoss(t, s)
		})
	}
}

// openUnmarkable returns a service whose marks fail while unmarked is set.
func (d *deployment) openUnmarkable(t *testing.T) (s *service, unmarked *atomic.Bool) {
	rdb, unmarked := d.nodes()[0].Client(t), new(atomic.Bool)
	rdb.AddHook(Interceptor(func(cmd redis.Cmder) error {
		if unmarked.Load() && slices.ContainsFunc(StringArgs(cmd), func(arg string) bool { return strings.HasSuffix(arg, ":copy") }) {
			return io.EOF
		}
		return nil
	}))
	return d.openOn(t, rdb), unmarked
}

func TestRollback_EmptiesForAForgottenLogoutAfterTheLastMark(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	for name, forget := range map[string]func(*testing.T, *service){
		"in a reopened cache": func(t *testing.T, s *service) {
			MustDo(t, s.sessions.Close())
			s.sessions = MustNew[string, string](t, s.client, "sessions", nil, cache.Granting(time.Hour))
		},
		"in a full log": func(t *testing.T, s *service) { MustDo(t, s.sessions.Invalidate(t.Context(), removedKeys...)) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := standaloneDeployment(t)
			MustDo(t, d.logInBeforeSnapshot(t).client.Close())
			s, unmarked := d.openUnmarkable(t)
			RememberRecent(s.sessions, 5)
			unmarked.Store(true)
			MustDo(t, s.sessions.Invalidate(t.Context(), logins[0]))
			forget(t, s)

			d.crash()
			unmarked.Store(false)
			d.recover()
			mustEndLogins(t, s)
		})
	}
}

// The script of the logout is redirected to a node that does not own the slot yet.
func TestRollback_EmptiesForALogoutDuringASlotMigration_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d, c := clusterDeployment(t)
	old := d.open(t)
	setAll(t, old.sessions, logins)
	token := logins[slices.IndexFunc(logins, func(key string) bool { return c.NodeFor(PhysicalKey(t, old.sessions, key)) == c.Nodes()[2] })]
	physical := PhysicalKey(t, old.sessions, token) // in the last node, so that its slot does not become the first of the next
	moveKeys, finish := c.Move(t, physical)
	moveKeys(physical)
	d.snapshot()
	MustDo(t, old.sessions.Invalidate(t.Context(), token))
	finish()

	s := d.deploy(t, old)
	target := c.NodeFor(physical)
	target.Kill(t)
	target.StartAgain(t)
	c.AwaitOK(t)
	mustEndLogins(t, s)
}

// A change that no mark has seen is known only from its reply or message.
func TestFailover_ReportsAChangeAfterTheLastMark(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d := standaloneDeployment(t)
	s, unmarked := d.openUnmarkable(t)
	writer := d.open(t)
	d.snapshot()
	AwaitMarks(t, s.client)

	unmarked.Store(true)
	setAll(t, writer.revoked, []string{"token"})
	Eventually(t, "the message", func() bool { return s.revoked.Stats().Received == 1 })
	d.crash()
	unmarked.Store(false)
	d.recover()
	awaitReplay(t, s.client)
	if found := findings(t.Context(), s.client, `"revoked" is authoritative, and a Redis primary has lost`); len(found) != 1 {
		t.Errorf("the findings are %q", found)
	}
}

// The check that finds the missing mark cannot have seen the token of a change that follows it.
func TestFailover_DoesNotReportAChangeOnTheNewServer(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d := standaloneDeployment(t)
	s := d.logInBeforeSnapshot(t)
	AwaitMarks(t, s.client)

	release := HoldRepairs(t, s.client)
	d.crash()
	d.recover()
	admin := d.nodes()[0].Client(t)
	Eventually(t, "the claim of the repair", func() bool { return len(admin.Keys(t.Context(), "*claim*").Val()) > 0 })
	Eventually(t, "a login", func() bool { return s.sessions.Set(t.Context(), "later", V1) == nil })
	release()
	mustKeepLogins(t, s)
	mustReportNoLoss(t, s)
}
