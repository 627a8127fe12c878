package rollback

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/servertime"
	"github.com/go-nearside/nearside/internal/transport"
)

func TestMain(m *testing.M) { redistest.Run(m) }

// marks is the key of one primary on a real server.
type marks struct {
	t      *testing.T
	server *redistest.Server
	key    string
	token  *int64 // the last that change has used; it counts down from the start, so that none repeats
}

func newMarks(t *testing.T, server *redistest.Server) marks {
	return marks{t, server, server.Prefix(t) + "{marks}", new(time.Now().UnixMicro())}
}

// save returns a function that takes the keys back to now.
func (m marks) save() (restore func()) {
	ctx, admin := m.t.Context(), m.server.Admin()
	saved := map[string]string{}
	for _, key := range Keys(m.key) {
		saved[key] = admin.Get(ctx, key).Val()
	}
	return func() {
		if err := admin.MSet(ctx, saved).Err(); err != nil {
			m.t.Fatal(err)
		}
	}
}

func (m marks) put(text string) {
	if err := m.server.Admin().Set(m.t.Context(), m.key, text, 0).Err(); err != nil {
		m.t.Fatal(err)
	}
}

// process makes its checks when the test calls for them.
type process struct {
	*primary
	t      *testing.T
	losses []*Loss
	log    redistest.Log

	replyErr  error // replaces the reply of the next check, which Redis runs
	anonymous bool
}

func (m marks) process() *process {
	p, rdb := &process{t: m.t}, m.server.Client(m.t, func(o *redis.Options) { o.MaxRetries = -1 })
	calls := transport.New(rdb, time.Minute)
	m.t.Cleanup(func() { calls.Close(time.Minute) })
	send := func(ctx context.Context, c *transport.Command) error {
		err := errors.Join(calls.DoAside(ctx, time.Minute, c), c.Err(), p.replyErr)
		if reply, ok := c.Val().([]any); ok && p.anonymous {
			reply[len(reply)-1] = ""
		}
		p.replyErr = nil
		return err
	}
	w := NewWatch(Config{
		Clock: servertime.NewClock(), Log: slog.New(slog.NewTextHandler(&p.log, nil)), Interval: time.Hour,
		Keys:     func(context.Context) []string { return []string{m.key} },
		OnServer: func() {}, OnMarked: func(string) {}, OnUnmarked: func(context.Context, string, error) {},
		Send: send, HeardSince: func() servertime.Client { return 7 }, OnLoss: func(l *Loss) { p.losses = append(p.losses, l) },
	})
	p.primary = w.setKeys(m.t.Context(), []string{m.key}, 0)[0]
	return p
}

// markIntact makes a check that must find nothing, and returns times just before and after its mark.
func (p *process) markIntact() (before, after servertime.Client) {
	p.t.Helper()
	before = p.watch.Clock.Now().Add(-time.Microsecond)
	p.check()
	if len(p.losses) > 0 || !p.watch.Status().Complete {
		p.t.Fatalf("losses %+v, status %+v", p.losses, p.watch.Status())
	}
	return before, p.watch.Clock.Now()
}

// find makes a check that must report a loss, and another one that must not report it again.
func (p *process) find(want Evidence) *Loss {
	p.t.Helper()
	p.check()
	if len(p.losses) != 1 || p.losses[0].Evidence != want {
		p.t.Fatalf("losses %+v, want one with the evidence %d", p.losses, want)
	}
	loss := p.losses[0]
	p.losses = nil
	p.markIntact()
	return loss
}

func TestWatch_FindsTheMomentOfTheData(t *testing.T) {
	m := newMarks(t, redistest.Shared(t))
	p := m.process()
	p.markIntact()
	before, after := p.markIntact()
	restore := m.save()
	p.markIntact()
	restore()

	m.process().markIntact() // a new process cannot hide the loss
	p.replyErr = io.EOF      // and neither can a lost reply
	p.check()
	loss := p.find(WentBack)
	if loss.From < before || loss.From > after || loss.HeardSince != 7 || !loss.Start.Before(loss.End) {
		t.Errorf("got %+v, want a loss from between %d and %d", loss, before, after)
	}
}

func TestWatch_TellsOlderDataFromAnEmptyServer(t *testing.T) {
	m := newMarks(t, redistest.Shared(t))
	m.process().markIntact()
	restore := m.save()
	p := m.process()
	p.markIntact()

	restore()
	if loss := p.find(WentBack); loss.From >= 0 || loss.Start.IsZero() {
		t.Errorf("data from before its start: %+v", loss)
	}
	for _, damage := range []string{"", "not the marks", strings.Repeat("x", 32)} {
		m.put(damage)
		m.process().markIntact()
		p.find(Emptied)
	}
	restore()
	p.find(WentBack)
}

func TestWatch_RecognizesAnEmptyServerWhoseClockIsBehind(t *testing.T) {
	m := newMarks(t, redistest.Shared(t))
	anHourAhead := binary.BigEndian.AppendUint64(nil, uint64(time.Now().Add(time.Hour).UnixMicro()))
	m.put(string(binary.BigEndian.AppendUint64(anHourAhead, 0)))
	p := m.process()
	p.markIntact()

	m.put("")
	m.process().markIntact()
	p.find(Emptied)
}

func TestWatch_SuspectsANewServerOnlyAfterItsLastMark(t *testing.T) {
	server := redistest.Start(t)
	p := newMarks(t, server).process()
	p.replyErr = io.EOF
	p.check()
	if loss := p.find(Suspected); loss.From > 0 {
		t.Errorf("before its first mark: %+v", loss)
	}
	p.replyErr = io.EOF
	p.check()
	before, _ := p.markIntact() // the run ID shows that the server is the same

	if err := server.Admin().Save(t.Context()).Err(); err != nil {
		t.Fatal(err)
	}
	server.Kill(t)
	server.StartAgain(t)
	if loss := p.find(Suspected); loss.From < before {
		t.Errorf("after a restart: %+v", loss)
	}

	p.anonymous = true
	p.find(Suspected)
	p.replyErr = io.EOF
	p.check()
	p.find(Suspected)
}

func TestWatch_WorksOnAFullServerAndReadsOneThatRefusesWrites(t *testing.T) {
	m := newMarks(t, redistest.Start(t))
	p := m.process()
	m.server.Config(t, "maxmemory", "1")
	p.markIntact()
	m.server.Config(t, "maxmemory", "0")
	restore := m.save()
	p.markIntact()

	restore()
	m.server.Config(t, "min-replicas-to-write", "1")
	p.check()
	p.check()
	if len(p.losses) != 1 || p.watch.Status().Complete {
		t.Errorf("losses %+v, status %+v", p.losses, p.watch.Status())
	}
}

func TestWatch_IgnoresTheDataOfAReplica(t *testing.T) {
	m := newMarks(t, redistest.Start(t))
	p := m.process()
	p.markIntact()
	m.put("")
	if err := m.server.Admin().ReplicaOf(t.Context(), "127.0.0.1", "1").Err(); err != nil {
		t.Fatal(err)
	}
	p.check()
	if len(p.losses) > 0 || !p.failed {
		t.Errorf("losses %+v, failed %v", p.losses, p.failed)
	}
}

func TestWatch_AssumesAMinuteOnceItIsDenied(t *testing.T) {
	m := newMarks(t, redistest.Start(t))
	p := m.process()
	p.markIntact()
	if err := m.server.Admin().Do(t.Context(), "acl", "setuser", "default", "-get").Err(); err != nil {
		t.Fatal(err)
	}
	p.check()
	p.check()
	if len(p.losses) != 1 || p.losses[0].From > -servertime.Client(AssumedLoss/2) || p.watch.Status().Complete || p.log.Count("assume one minute") != 1 {
		t.Errorf("losses %+v, status %+v, log:\n%s", p.losses, p.watch.Status(), &p.log)
	}
}

func TestWatch_ReusesTheRoomOfOldMarks(t *testing.T) {
	m := newMarks(t, redistest.Shared(t))
	size := func() int64 { return m.server.Admin().StrLen(t.Context(), m.key).Val() / 16 }
	away := m.process()
	away.watch.opened -= mark(2 * reuseAfter.Microseconds())
	away.markIntact()
	m.process().markIntact()
	if size() != 2 {
		t.Errorf("%d records, want the header and one mark", size())
	}
	away.find(Suspected) // not a loss of data

	full := []byte(m.server.Admin().Get(t.Context(), m.key).Val()[:16])
	for i := range uint64(maxMarks) {
		full = binary.BigEndian.AppendUint64(full, i)
		full = binary.BigEndian.AppendUint64(full, uint64(time.Now().Add(-time.Second).UnixMicro()))
	}
	m.put(string(full))
	m.process().markIntact()
	if size() != 1+maxMarks {
		t.Errorf("%d records, want the header and %d marks", size(), maxMarks)
	}
}

func TestWatch_MarksAtOnceOnRequest(t *testing.T) {
	p := newMarks(t, redistest.Shared(t)).process()
	w := NewWatch(p.watch.Config)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() { w.Run(ctx) })
	redistest.Eventually(t, "the first mark", func() bool { return w.Status().Complete })

	now := w.Clock.Now()
	w.MarkNow()
	redistest.Eventually(t, "the second mark", func() bool { return w.Status().Oldest > now })
}
