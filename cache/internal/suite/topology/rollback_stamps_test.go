package topology

import (
	"encoding/binary"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/cache/internal/rollback"
	. "github.com/go-nearside/nearside/cache/internal/suite"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/slot"
	"github.com/go-nearside/nearside/internal/transport"
)

// In these tests the server changes, and a process that starts afterwards has to find out whether another has checked the data.

func (d *deployment) primaries(t *testing.T) []*redistest.Server {
	return slices.DeleteFunc(d.nodes(), func(node *redistest.Server) bool {
		role, _ := node.Admin().Do(t.Context(), "role").Slice()
		return len(role) == 0 || role[0] != "master"
	})
}

// openStamped returns a service that also has a cache without a loader, once it has checked the data.
func (d *deployment) openStamped(t *testing.T) (s *service, plain *cache.Cache[string, string]) {
	t.Helper()
	s, plain = d.openWithoutLoader(t)
	Eventually(t, "a primary", func() bool { return len(d.primaries(t)) > 0 })
	AwaitStamps(t, s.client, d.primaries(t))
	return s, plain
}

// rebootAfterRemovals stops the only process and Redis, which comes back with the data of its last snapshot.
func (d *deployment) rebootAfterRemovals(t *testing.T) {
	t.Helper()
	s, plain := d.openStamped(t)
	setAll(t, plain, removedKeys)
	d.removeAfterSnapshot(t, s)
	MustDo(t, plain.Invalidate(t.Context(), removedKeys...))
	MustDo(t, s.client.Close())
	d.crash()
	d.recover()
}

func TestStamps_RestartWithoutASurvivorUndoesNoLogout(t *testing.T) {
	onEachDeployment(t, func(t *testing.T, d *deployment) {
		promotes := len(d.primaries(t)) < len(d.nodes())
		d.rebootAfterRemovals(t)
		s, plain := d.openStamped(t)

		for _, key := range removedKeys {
			mustRead(t, s.rows, key, V1, cache.TierLoader)
		}
		mustHave(t, s.revoked, intactKeys, len(intactKeys))
		mustHave(t, s.undeclared, intactKeys, len(intactKeys))
		if promotes {
			mustHave(t, s.sessions, intactKeys, len(intactKeys))
			return
		}
		mustHave(t, s.sessions, removedKeys, 0)
		mustHave(t, plain, removedKeys, 0)
		if n := s.log.Count("this cache is emptied"); n != 2 {
			t.Errorf("%d emptied caches are in the log, want 2:\n%s", n, s.log)
		}

		setAll(t, s.sessions, intactKeys)
		later, _ := d.openStamped(t)
		mustHave(t, later.sessions, intactKeys, len(intactKeys))
	})
}

// The wait for a survivor ends on each node at another time. A second emptying would undo the logins since the first.
func TestStamps_RestartOfAClusterEmptiesACacheOnce(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d, _ := clusterDeployment(t)
	d.rebootAfterRemovals(t)
	s := d.open(t)

	var key string
	var fields []string
	var admin *redis.Client
	for _, node := range d.nodes() {
		admin = node.Admin()
		key = admin.Keys(t.Context(), "*:checked:sessions").Val()[0]
		id := transport.InfoField(admin.Info(t.Context(), "server").Val(), "run_id")
		Eventually(t, "a look at the old stamp", func() bool {
			fields = strings.Fields(admin.Get(t.Context(), key).Val())
			return slices.Contains(fields, id)
		})
	}
	foundLongAgo := strings.Join(fields[:len(fields)-1], " ") + " 1"
	MustDo(t, admin.Set(t.Context(), key, foundLongAgo, redis.KeepTTL).Err())

	AwaitStamps(t, s.client, d.nodes())
	mustHave(t, s.sessions, removedKeys, 0)
	if n := s.log.Count("this cache is emptied"); n != 1 {
		t.Errorf("the sessions were emptied %d times:\n%s", n, s.log)
	}
}

func TestStamps_AppendOnlyFileKeepsTheSessions(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d := newDeployment(t, standaloneOn(redistest.Start(t, "--appendonly", "yes", "--appendfsync", "always")))
	d.rebootAfterRemovals(t)
	s, _ := d.openStamped(t)
	mustHave(t, s.sessions, removedKeys, 0)
	mustHave(t, s.sessions, intactKeys, len(intactKeys))
}

// The new process finds the server first.
func TestStamps_SurvivorKeepsEveryCache(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d := standaloneDeployment(t)
	gate := new(dialGate)
	survivor := d.openOn(t, d.client(t, gate, 0))
	AwaitStamps(t, survivor.client, d.nodes())
	d.removeAfterSnapshot(t, survivor)
	AwaitMarks(t, survivor.client)
	gate.shut.Store(true)
	d.crash()
	d.recover()

	young := d.open(t)
	gate.shut.Store(false)
	awaitReplay(t, survivor.client)
	AwaitStamps(t, young.client, d.nodes())
	d.mustBeRepaired(t)
}

// Programs that run for a moment share the wait for a survivor.
func TestStamps_ShortProcessesRepairTheData(t *testing.T) {
	redistest.Slow(t)
	t.Parallel()
	d := standaloneDeployment(t)
	d.rebootAfterRemovals(t)
	Eventually(t, "the logout", func() bool {
		s := d.open(t)
		defer s.client.Close()
		_, err := s.sessions.Get(t.Context(), removedKeys[0])
		return err == cache.ErrNotCached
	})
}

func TestStamps_WithoutEvidenceNothingChanges(t *testing.T) {
	for name, change := range map[string]func(*testing.T, *deployment){
		"no stamps": func(t *testing.T, d *deployment) {
			admin := d.nodes()[0].Admin()
			MustDo(t, admin.Del(t.Context(), admin.Keys(t.Context(), "*:checked:*").Val()...).Err())
		},
		"a later mark of v0.7.0": func(t *testing.T, d *deployment) {
			admin := d.nodes()[0].Admin()
			mark := binary.BigEndian.AppendUint64([]byte("any hash"), uint64(time.Now().UnixMicro()))
			MustDo(t, admin.Append(t.Context(), admin.Keys(t.Context(), "*:marks:{*}").Val()[0], string(mark)).Err())
		},
	} {
		t.Run(name, func(t *testing.T) {
			redistest.Slow(t)
			t.Parallel()
			d := standaloneDeployment(t)
			d.rebootAfterRemovals(t)
			change(t, d)
			s, _ := d.openStamped(t)
			mustHave(t, s.sessions, intactKeys, len(intactKeys))
			mustRead(t, s.rows, intactKeys[0], V0, cache.TierRedis)
		})
	}
}

// The key of the marks follows the lowest slot of a node, so a resharding can bring back one that has not been stamped since a restart.
func TestStamps_ReshardingEmptiesNothing_Long(t *testing.T) {
	t.Parallel()
	d, cluster := clusterDeployment(t)
	s := d.open(t)
	setAll(t, s.sessions, intactKeys)
	AwaitStamps(t, s.client, d.nodes())

	node := cluster.NodeFor(slot.Tag(0))
	stamp := rollback.StampKey(keys.MarksKey(d.namespace, slot.Tag(1)), "sessions")
	MustDo(t, node.Admin().Set(t.Context(), stamp, "earlier 1", time.Hour).Err())
	moveKeys, finish := cluster.Move(t, slot.Tag(0))
	moveKeys(node.Admin().ClusterGetKeysInSlot(t.Context(), 0, 100).Val()...)
	finish()

	var stored string
	Eventually(t, "a look at the old stamp", func() bool {
		stored = node.Admin().Get(t.Context(), stamp).Val()
		return stored != "earlier 1"
	})
	if strings.HasPrefix(stored, "earlier") {
		t.Errorf("the process waits for a survivor: %s", stored)
	}
}
