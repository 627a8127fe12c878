package load

import (
	"context"
	"encoding/binary"
	"log/slog"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/cache"
	. "github.com/go-nearside/nearside/cache/internal/suite"
)

// The estimate is wrong if the server's clock was changed, or if cluster nodes disagree.
func TestLease_IndependentOfTheClockEstimate(t *testing.T) {
	for _, shift := range []time.Duration{-10 * time.Minute, 10 * time.Minute} {
		t.Run(shift.String(), func(t *testing.T) {
			w := NewWorld(t)
			a, b := w.Instance(t), w.Instance(t)
			w.WarmUp(t, a)
			w.WarmUp(t, b)
			w.Put("k", V1)
			loads := w.Loads()
			ShiftServerClock(a.Client, shift)
			gate, first := w.StartHeld(t, a, "k")
			second := b.StartGet(t.Context(), "k")
			Eventually(t, "the second waits", func() bool { return b.Stats().LeaseWaits == 1 })
			gate.Open()
			Receive(t, "the first", first).Must(t, V1)
			Receive(t, "the second", second).Must(t, V1)
			AwaitIdle(t, a.Client)
			if n := w.Loads() - loads; n != 1 {
				t.Errorf("%d loads, want 1", n)
			}
			// The entry must not be dated in the future, so another reader treats it as fresh and caches it.
			c := w.Instance(t)
			w.WarmUp(t, c)
			r, err := c.GetResult(t.Context(), "k")
			if r.Tier != cache.TierRedis || r.Age < 0 || err != nil {
				t.Errorf("%+v, %v", r, err)
			}
			frame, err := ParseFrame(w.Raw(t, a, "k"))
			if now := w.Server.Admin().Time(t.Context()).Val().UnixMicro(); frame.LoadedAt > now || err != nil {
				t.Errorf("loaded at %d, now %d: %v", frame.LoadedAt, now, err)
			}
		})
	}
}

// The scripts read and write the numbers in a frame exactly, up to 2^53.
func TestFormat_LuaPreservesLargeIntegers(t *testing.T) {
	w := NewWorld(t)
	prelude, err := os.ReadFile("../../store/lua/prelude.lua")
	MustDo(t, err)
	script := redis.NewScript(string(prelude) + "return {write64(tonumber(ARGV[1])), string.format('%.0f', read64('x' .. ARGV[2], 2))}")
	check := func(n uint64) {
		raw := string(binary.BigEndian.AppendUint64(nil, n))
		got, err := script.Run(t.Context(), w.Server.Admin(), []string{"k"}, n, raw).StringSlice()
		if err != nil || got[0] != raw || got[1] != strconv.FormatUint(n, 10) {
			t.Errorf("%d: %q, %v", n, got, err)
		}
	}
	check(0)
	for shift := range 54 {
		for _, n := range []uint64{1<<shift - 1, 1 << shift, 1<<shift + 1, 1<<shift | 0x5a5a5a5a} {
			if n <= 1<<53 {
				check(n)
			}
		}
	}
}

// retainingHook keeps the commands that it sees, like an asynchronous logger.
type retainingHook struct {
	mu   sync.Mutex
	cmds []redis.Cmder // guarded by mu
}

func (*retainingHook) DialHook(next redis.DialHook) redis.DialHook { return next }

func (k *retainingHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		k.keep(cmd)
		return next(ctx, cmd)
	}
}

func (k *retainingHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		k.keep(cmds...)
		return next(ctx, cmds)
	}
}

func (k *retainingHook) keep(cmds ...redis.Cmder) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.cmds = append(k.cmds, cmds...)
}

// The hooks of a wrapped client see strings rather than pointers, in commands that are not modified later.
func TestTransport_HooksSeeStableArguments(t *testing.T) {
	w := NewWorld(t)
	hook := &retainingHook{}
	rdb := w.Server.Client(t)
	rdb.AddHook(hook)
	client := Open(t, struct{ redis.UniversalClient }{rdb}, cache.Config{
		Namespace: w.Namespace, ReadBudget: Patience, WriteBudget: Patience, Logger: slog.New(slog.DiscardHandler),
	})
	rows := MustNew(t, client, "rows", w.Load, cache.Policy{TTL: time.Minute, LocalTTL: cache.Off})
	keys := []string{"k1", "k2", "k3"}
	for _, key := range keys {
		w.Put(key, V1)
		MustDo(t, rows.Set(t.Context(), key, V1))
		_, err := rows.Get(t.Context(), key)
		MustDo(t, err)
	}
	hook.mu.Lock()
	defer hook.mu.Unlock()
	var gets []string
	for _, cmd := range hook.cmds {
		for _, arg := range cmd.Args() {
			if _, ok := arg.(*string); ok {
				t.Errorf("a reference among the arguments of %s", cmd.Name())
			}
		}
		if cmd.Name() == "get" && strings.HasPrefix(cmd.Args()[1].(string), EpochKey(w.Namespace, "rows")+":") {
			gets = append(gets, cmd.Args()[1].(string))
		}
	}
	if len(gets) != len(keys) {
		t.Fatalf("the hook saw %q", gets)
	}
	for i, key := range keys {
		if !strings.HasSuffix(gets[i], ":"+key) {
			t.Errorf("read %d was of %s, now of %s", i, key, gets[i])
		}
	}
}
