package topology

import (
	"testing"

	"github.com/redis/go-redis/v9"

	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// In these tests two servers accept writes for a while, and the address of each process moves on its own.

// twoPrimaries is a primary with the replica that takes over.
type twoPrimaries struct {
	*deployment
	former, promoted *redistest.Server
}

func newTwoPrimaries(t *testing.T) *twoPrimaries {
	redistest.Slow(t)
	t.Parallel()
	d := standaloneDeployment(t)
	former := d.nodes()[0]
	return &twoPrimaries{deployment: d, former: former, promoted: former.Replica(t)}
}

func (d *twoPrimaries) promote(t *testing.T) {
	d.promoted.CatchUp(t)
	MustDo(t, d.promoted.Admin().ReplicaOf(t.Context(), "no", "one").Err())
}

// movable is a service behind an address that can lead to any server.
type movable struct {
	*service
	address *redistest.Proxy
}

func (d *deployment) openMovable(t *testing.T, on *redistest.Server) movable {
	address := redistest.NewProxy(t, on.Addr())
	return movable{d.openOn(t, on.Client(t, func(o *redis.Options) { o.Addr = address.Addr() })), address}
}

// moveTo waits until the process has a subscription and a mark on a server.
func (m movable) moveTo(t *testing.T, server *redistest.Server) {
	t.Helper()
	subscriptions := func() uint64 { return m.client.Bus().Health().Gaps["subscribed"] }
	before := subscriptions()
	m.address.Lead(server.Addr())
	m.address.Cut()
	Eventually(t, "a new subscription", func() bool { return subscriptions() > before && m.client.Bus().Live() })
	AwaitMarks(t, m.client)
}

func TestFailover_AfterAStallLogsNobodyOut(t *testing.T) {
	d := newTwoPrimaries(t)
	s := d.openMovable(t, d.former)
	setAll(t, s.sessions, logins)
	d.promote(t)

	d.former.Pause(t)
	Eventually(t, "a gap", func() bool { return !s.client.Bus().Live() })
	d.former.Resume(t)
	Eventually(t, "a live bus", s.client.Bus().Live)
	AwaitMarks(t, s.client)

	s.moveTo(t, d.promoted)
	mustKeepLogins(t, s.service)
	mustReportNoLoss(t, s.service)
}

func TestFailover_InstancesThatMoveApartLogNobodyOut_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	for name, test := range map[string]struct{ youngFirst, logout bool }{
		"the young one first":               {youngFirst: true},
		"the old one first":                 {},
		"the old one first, after a logout": {logout: true},
	} {
		t.Run(name, func(t *testing.T) {
			d := newTwoPrimaries(t)
			old := d.openMovable(t, d.former)
			setAll(t, old.sessions, logins)
			setAll(t, old.sessions, removedKeys)
			d.promote(t)
			if test.logout {
				MustDo(t, old.sessions.Invalidate(t.Context(), removedKeys...))
			}
			first, second := old, d.openMovable(t, d.former)
			AwaitMarks(t, old.client)
			if test.youngFirst {
				first, second = second, first
			}

			first.moveTo(t, d.promoted)
			mustKeepLogins(t, first.service)
			MustDo(t, first.sessions.Invalidate(t.Context(), Bulk("later logout", 20)...)) // displaces the tokens that both know
			for range 4 {
				AwaitMarks(t, second.client)
			}
			second.moveTo(t, d.promoted)
			mustKeepLogins(t, second.service)
			if test.logout {
				mustHave(t, second.sessions, removedKeys, 0)
			} else {
				mustReportNoLoss(t, first.service, second.service)
			}
		})
	}
}

// restartFormer returns a process on the promoted server, which has had changes since the snapshot of the former primary.
func (d *twoPrimaries) restartFormer(t *testing.T, restart func(testing.TB)) movable {
	old := d.open(t)
	setAll(t, old.sessions, logins)
	setAll(t, old.sessions, removedKeys)
	d.snapshot()
	MustDo(t, old.client.Close())
	d.promote(t)
	restart(t)

	s := d.openMovable(t, d.promoted)
	MustDo(t, s.sessions.Invalidate(t.Context(), removedKeys[0]))
	s.moveTo(t, d.promoted)
	MustDo(t, s.sessions.Invalidate(t.Context(), removedKeys[1:]...)) // which it replays on the former primary
	return s
}

func (d *twoPrimaries) restartFromSnapshot(t testing.TB) {
	d.former.Kill(t)
	d.former.StartAgain(t)
}

func TestFailover_VisitToTheFormerPrimaryLogsNobodyOut(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	for name, empty := range map[string]bool{"with its snapshot": false, "without data": true} {
		t.Run(name, func(t *testing.T) {
			d := newTwoPrimaries(t)
			restart := d.restartFromSnapshot
			if empty {
				restart = d.former.RestartEmpty
			}
			s := d.restartFormer(t, restart)
			s.moveTo(t, d.former)
			s.moveTo(t, d.promoted)

			mustKeepLogins(t, s.service)
			mustHave(t, s.sessions, removedKeys, 0)
			if found := findings(t.Context(), s.client, "has lost"); found != nil || s.log.Count("no process knows") > 0 {
				t.Errorf("the findings are %q, and the log is:\n%s", found, s.log)
			}
		})
	}
}

func TestFailover_VisitToTheFormerPrimaryEmptiesForALogoutThere(t *testing.T) {
	d := newTwoPrimaries(t)
	s := d.restartFormer(t, d.restartFromSnapshot)
	stray := d.open(t)
	MustDo(t, stray.sessions.Invalidate(t.Context(), logins[0]))
	MustDo(t, stray.client.Close())

	s.moveTo(t, d.former)
	s.moveTo(t, d.promoted)
	mustEndLogins(t, s.service)
}

// The return withdraws the first loss, but an operator must still find out why everyone was logged out.
func TestFailover_LongVisitToTheFormerPrimaryStaysReported(t *testing.T) {
	d := newTwoPrimaries(t)
	s := d.restartFormer(t, d.restartFromSnapshot)
	s.moveTo(t, d.former)
	mustEndLogins(t, s.service)

	s.moveTo(t, d.promoted)
	mustEndLogins(t, s.service)
	if findings(t.Context(), s.client, "has lost") == nil {
		t.Errorf("there is no finding, and the log is:\n%s", s.log)
	}
}

func TestFailover_SecondVisitRepairsWhatTheFirstHasLeft(t *testing.T) {
	d := newTwoPrimaries(t)
	s := d.restartFormer(t, d.restartFromSnapshot)
	s.moveTo(t, d.former)
	s.moveTo(t, d.promoted)
	mustKeepLogins(t, s.service)

	s.moveTo(t, d.former)
	mustEndLogins(t, s.service)
}

// The server is another one by the time of the repair, but has the same damaged data.
func TestFailover_RepairFollowsTheDataToTheNextServer(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d := standaloneDeployment(t)
	old := d.logInBeforeSnapshot(t)
	MustDo(t, old.sessions.Invalidate(t.Context(), removedKeys...))
	s := d.deploy(t, old)
	d.goBack(t, s)

	d.snapshot()
	d.crash()
	d.recover()
	mustEndLogins(t, s)
}
