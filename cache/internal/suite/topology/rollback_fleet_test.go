package topology

import (
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/internal/rollback"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// In these tests Redis loses real logouts, and several processes must agree on one repair.

func TestRollback_YoungProcessWaitsForALongReplay_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d, ctx := standaloneDeployment(t), t.Context()
	old := d.openMovable(t, d.nodes()[0])
	removed := Bulk("removed", 90_000)
	values := map[string]string{}
	for _, key := range removed {
		values[key] = V1
	}
	MustDo(t, old.sessions.SetMany(ctx, values))
	setAll(t, old.sessions, logins)
	AwaitMarks(t, old.client) // otherwise the last logins count as lost too, which is more than a process remembers
	d.snapshot()
	AwaitMarks(t, old.client)
	MustDo(t, old.sessions.Invalidate(ctx, removed...))
	young := d.open(t)

	old.address.Delay(redistest.ToServer, 20*time.Millisecond) // the 360 round trips of the replay then outlast the grace
	AwaitMarks(t, old.client)
	d.goBack(t, young)
	AwaitMarks(t, old.client)
	if !redistest.Within(5*time.Minute, func() bool { return old.sessions.Stats().UnconfirmedKeys == 0 }) {
		t.Fatal("the replay does not end")
	}
	mustKeepLogins(t, young)
	mustHave(t, young.sessions, removed, 0)
}

// logOutAfterSnapshot returns the only process that knows the logouts which the snapshot lacks.
func (d *deployment) logOutAfterSnapshot(t *testing.T, log *slog.Logger) *service {
	config := cache.Config{Namespace: d.namespace, Heartbeat: 500 * time.Millisecond, Logger: log}
	s := &service{client: Open(t, d.nodes()[0].Client(t), Patient(config))}
	s.sessions = MustNew[string, string](t, s.client, "sessions", nil, cache.Granting(time.Hour))
	Eventually(t, "a live bus", s.client.Bus().Live)
	setAll(t, s.sessions, logins)
	setAll(t, s.sessions, removedKeys)
	AwaitMarks(t, s.client)
	d.snapshot()
	MustDo(t, s.sessions.Invalidate(t.Context(), removedKeys...))
	return s
}

func TestRollback_YoungProcessWaitsForASlowPreparation(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d := standaloneDeployment(t)
	old := d.logOutAfterSnapshot(t, slog.New(slog.DiscardHandler))
	young := d.open(t)
	AwaitMarks(t, old.client)

	release := HoldRepairs(t, old.client)
	d.goBack(t, young)
	time.Sleep(rollback.Grace + time.Second) // the length of the preparation
	if n := old.sessions.Stats().Replayed; n != 0 {
		t.Fatalf("%d keys are replayed, so the preparation was not delayed", n)
	}
	release()
	mustKeepLogins(t, young)
	mustHave(t, young.sessions, removedKeys, 0)
}

func TestRollback_BlockedLoggerDelaysNoOtherProcess(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d := standaloneDeployment(t)
	log := &blockingLog{text: "has lost", release: t.Context().Done()}
	old := d.logOutAfterSnapshot(t, slog.New(slog.NewTextHandler(log, nil)))
	young := d.open(t)
	AwaitMarks(t, old.client)

	d.goBack(t, young)
	Eventually(t, "the report of the loss", log.blocked.Load)
	mustKeepLogins(t, young)
	mustHave(t, young.sessions, removedKeys, 0)
}

// blockingLog blocks at the first line that contains a text.
type blockingLog struct {
	text    string
	release <-chan struct{}
	blocked atomic.Bool
}

func (l *blockingLog) Write(line []byte) (int, error) {
	if strings.Contains(string(line), l.text) {
		l.blocked.Store(true)
		<-l.release
	}
	return len(line), nil
}

func TestRollback_RecordsTheReplayOfThousandsOfCaches_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d, ctx := standaloneDeployment(t), t.Context()
	openTenants := func(s *service) (tenants []*cache.Cache[string, string]) {
		for _, name := range Bulk("tenant", 6000) {
			tenants = append(tenants, MustNew[string, string](t, s.client, name, nil, cache.Granting(time.Hour)))
		}
		AwaitMarks(t, s.client)
		return tenants
	}
	old := d.open(t)
	tenants := openTenants(old)
	for _, tenant := range tenants {
		MustDo(t, tenant.SetMany(ctx, map[string]string{"intact": V1, "removed": V1}))
	}
	d.snapshot()
	for i := 0; i < len(tenants); i += 100 {
		MustDo(t, tenants[i].Invalidate(ctx, "removed"))
	}
	young := d.open(t)
	tenants = openTenants(young)

	d.goBack(t, old, young)
	AwaitRepairs(t, young.client)
	for i, tenant := range tenants {
		mustHave(t, tenant, []string{"intact"}, 1)
		mustHave(t, tenant, []string{"removed"}, min(1, i%100))
	}
	if n := young.log.Count("level=ERROR"); n == 0 || n > 11 {
		t.Errorf("%d errors are logged", n)
	}
}

func (m movable) cutOff() {
	m.address.Refuse(true)
	m.address.Cut()
}

func TestRollback_EmptiesOnceForOneLoss_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d := standaloneDeployment(t)
	old := d.logInBeforeSnapshot(t)
	MustDo(t, old.sessions.Invalidate(t.Context(), removedKeys...))
	MustDo(t, old.client.Close())
	first, second := d.openMovable(t, d.nodes()[0]), d.openMovable(t, d.nodes()[0])

	first.cutOff()
	for range 4 {
		AwaitMarks(t, second.client)
	}
	second.cutOff()
	d.crash()
	d.recover()

	first.address.Refuse(false)
	mustEndLogins(t, first.service)
	setAll(t, first.sessions, logins)
	second.address.Refuse(false)
	mustKeepLogins(t, second.service)
}

// The record of the first repair is in the snapshot of the second loss.
func TestRollback_EmptiesAgainForAnotherLoss_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d := standaloneDeployment(t)
	s := d.open(t)
	for range 2 {
		setAll(t, s.sessions, logins)
		d.snapshot()
		MustDo(t, s.sessions.Invalidate(t.Context(), logins[0]))
		s = d.deploy(t, s)
		d.goBack(t, s)
		mustEndLogins(t, s)
	}
}

// The first process has seen no change after the snapshot, so its replay is complete only up to its last mark.
func TestRollback_ProcessThatWasCutOffDoesNotVouchForALaterLogout(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d := standaloneDeployment(t)
	old := d.logInBeforeSnapshot(t)
	ignorant := d.openMovable(t, d.nodes()[0])
	ignorant.cutOff()
	MustDo(t, old.sessions.Invalidate(t.Context(), logins[0]))
	witness := d.deploy(t, old)

	d.crash()
	d.recover()
	ignorant.address.Refuse(false)
	mustEndLogins(t, witness)
}

// The older process finds its last mark, so only the new one is certain of the loss.
func TestRollback_NewProcessAcceptsTheReplayOfALossBetweenTwoMarks_Long(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	for name, heard := range map[string]bool{"of a logout that was heard": true, "but not of one that was missed": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := standaloneDeployment(t)
			var marksFail, markFailed atomic.Bool
			rdb := d.nodes()[0].Client(t)
			rdb.AddHook(Interceptor(func(cmd redis.Cmder) error {
				isMark := slices.ContainsFunc(StringArgs(cmd), func(arg string) bool { return strings.HasSuffix(arg, ":copy") })
				if isMark && marksFail.Load() {
					markFailed.Store(true)
					return errUpstream
				}
				return nil
			}))
			older := &service{client: Open(t, rdb, Patient(cache.Config{Namespace: d.namespace, Heartbeat: time.Second}))}
			older.sessions = MustNew[string, string](t, older.client, "sessions", nil, cache.Granting(time.Hour))
			setAll(t, older.sessions, logins)
			setAll(t, older.sessions, removedKeys)
			AwaitMarks(t, older.client)
			marksFail.Store(true)
			d.snapshot()

			writer := older.sessions
			if !heard {
				job := Open(t, d.nodes()[0].Client(t), Patient(cache.Config{Namespace: d.namespace, Heartbeat: cache.Off}))
				writer = MustNew[string, string](t, job, "sessions", nil, cache.Granting(time.Hour))
			}
			MustDo(t, writer.Invalidate(t.Context(), removedKeys...))
			newer := d.open(t)
			d.crash()
			d.recover()
			// A change on the new server says nothing about what the process has heard on the old one.
			Eventually(t, "a login", func() bool { return older.sessions.Set(t.Context(), "later", V1) == nil })
			markFailed.Store(false)
			MarkNow(older.client)
			Eventually(t, "the end of any check that began before that login", markFailed.Load)
			marksFail.Store(false)
			MarkNow(older.client)

			awaitReplay(t, older.client)
			if heard {
				mustKeepLogins(t, newer)
			} else {
				mustEndLogins(t, newer)
			}
			mustHave(t, newer.sessions, removedKeys, 0)
		})
	}
}
