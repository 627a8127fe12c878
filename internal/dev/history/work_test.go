package history

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// commit writes the next version of a row to the database.
func (w *world) commit(ctx context.Context, key string) (value string, version int, err error) {
	r := w.check.rows[key]
	r.commit.Lock()
	defer r.commit.Unlock()
	version = r.commits()
	w.commits.Add(1)
	value = fmt.Sprintf("%s/%d", key, version)
	err = w.source.rdb.Set(context.WithoutCancel(ctx), key, value, 0).Err()
	return value, version, err
}

// work runs random operations on an instance.
func (w *world) work(ctx context.Context, in instance, random *rand.Rand) {
	for ctx.Err() == nil {
		key := w.keys[random.IntN(len(w.keys))]
		switch n := random.IntN(100); {
		case n < 70:
			w.get(ctx, in, key)
		case n < 78:
			var keys []string
			for _, i := range random.Perm(len(w.keys))[:6] {
				keys = append(keys, w.keys[i])
			}
			w.getMany(ctx, in, keys)
		case n < 89:
			w.invalidate(ctx, in, key)
		default:
			w.update(ctx, in, key)
		}
		time.Sleep(time.Duration(random.IntN(1000)) * time.Microsecond) // leave some of the machine to the others
	}
}

func (w *world) get(ctx context.Context, in instance, key string) {
	q := w.check.ask(in, key)
	if v, err := in.get(ctx, key); err == nil {
		w.check.answer(q, v)
	} else if ctx.Err() == nil {
		w.check.failed(q, err)
	}
}

func (w *world) getMany(ctx context.Context, in instance, keys []string) {
	questions := map[string]question{}
	for _, key := range keys {
		questions[key] = w.check.ask(in, key)
	}
	values, err := in.getMany(ctx, keys)
	for _, key := range keys {
		if v, ok := values[key]; ok {
			w.check.answer(questions[key], v)
		} else if ctx.Err() == nil { // every key has a row
			w.check.failed(questions[key], err)
		}
	}
}

// calm slowly writes a few keys that have no other writer, so that no later write masks a missed
// invalidation.
func (w *world) calm(ctx context.Context, in instance, keys []string) {
	for i := 0; ctx.Err() == nil; i++ {
		w.invalidate(ctx, in, keys[i%len(keys)])
		select {
		case <-time.After(bound / time.Duration(len(keys)-1)):
		case <-ctx.Done():
		}
	}
}

// writeGroups writes the keys that are invalidated only as a group.
func (w *world) writeGroups(ctx context.Context, instances []instance, keys []string, random *rand.Rand) {
	for ctx.Err() == nil {
		versions := map[string]int{}
		for _, key := range keys {
			_, version, err := w.commit(ctx, key)
			if err != nil {
				w.check.t.Error(err)
				return
			}
			versions[key] = version
		}
		era, in := w.check.now(), instances[random.IntN(len(instances))]
		err := in.invalidateAll(context.WithoutCancel(ctx), versions)
		for key, version := range versions {
			w.wrote(era, in, key, version, err)
		}
		select {
		case <-time.After(time.Duration(random.Int64N(int64(bound)))): // sometimes longer than the staleness bound
		case <-ctx.Done():
		}
	}
}

// watch reads the calm keys and the group keys.
func (w *world) watch(ctx context.Context, in instance, keys []string, random *rand.Rand) {
	for ctx.Err() == nil {
		w.get(ctx, in, keys[random.IntN(len(keys))])
		time.Sleep(time.Millisecond)
	}
}

func (w *world) invalidate(ctx context.Context, in instance, key string) {
	_, version, err := w.commit(ctx, key)
	if err != nil {
		w.check.t.Error(err)
		return
	}
	era := w.check.now()
	err = in.invalidate(context.WithoutCancel(ctx), key, version)
	w.wrote(era, in, key, version, err)
}

func (w *world) update(ctx context.Context, in instance, key string) {
	era := w.check.now()
	version, err := in.update(context.WithoutCancel(ctx), key, func() (string, int, error) { return w.commit(ctx, key) })
	if version > 0 {
		w.wrote(era, in, key, version, err)
	}
}

// wrote records that a write has returned. From now on the instance must serve it, and so must Redis if err
// is nil.
func (w *world) wrote(era int64, in instance, key string, version int, err error) {
	w.check.raise(era, in.name(), key, version, "had written that")
	if err == nil {
		w.check.confirm(era, key, version)
	}
}

// seed writes one key with Set, which guarantees only that the value belongs to the key.
func (w *world) seed(ctx context.Context, in *local, key string) {
	for ctx.Err() == nil {
		value, _, err := w.commit(ctx, key)
		if err != nil {
			w.check.t.Error(err)
			return
		}
		_ = in.rows.Set(context.WithoutCancel(ctx), key, value)
		w.get(ctx, in, key)
		time.Sleep(5 * time.Millisecond)
	}
}

// look reads the entries directly from Redis.
func (w *world) look(ctx context.Context, keys []string) {
	rdb := w.topology.client(w.check.t)
	random := rand.New(rand.NewPCG(*seed, 1000))
	for ctx.Err() == nil {
		key := keys[random.IntN(len(keys))]
		q := w.check.askRedis(key)
		physicalKey := physical(w.namespace, key)
		raw, err := rdb.Get(ctx, physicalKey).Result()
		current, epochErr := rdb.Get(ctx, epoch(w.namespace, key)).Uint64()
		if value, stored, ok := parseEntry(raw, physicalKey); err == nil && epochErr == nil && ok && stored >= current {
			w.check.answer(q, value)
		}
		time.Sleep(time.Millisecond)
	}
}

// parseEntry returns the value and epoch of an entry in format 2 or 4; see docs/reference.md.
func parseEntry(raw, key string) (value string, epoch uint64, ok bool) {
	const compact, leased, headerBytes, compactBytes = "\x9fNS3", "\x9fNS4", 112, 32
	const negative, hasSections = 2, 8
	if strings.HasPrefix(raw, leased) {
		raw = raw[headerBytes:]
	}
	if !strings.HasPrefix(raw, compact) {
		if len(raw) <= headerBytes+len(key) || raw[4] != 'v' {
			return "", 0, false
		}
		return raw[headerBytes+len(key):], binary.BigEndian.Uint64([]byte(raw[64:72])), true
	}
	flags, value := raw[4], raw[compactBytes:]
	if flags&hasSections != 0 {
		for value[0] != 0 {
			value = value[2+int(value[1]):]
		}
		value = value[1:]
	}
	return value, binary.BigEndian.Uint64([]byte("\x00" + raw[20:27])), flags&negative == 0
}

// agree checks that, without faults, all instances converge on the database's values. Each key is invalidated
// again first, because an unconfirmed delete allows staleness until the TTL.
func (w *world) agree(t *testing.T, instances []instance, keys []string) {
	for _, key := range keys {
		if !redistest.Within(15*time.Second, func() bool { return instances[0].invalidate(t.Context(), key, w.check.rows[key].version()) == nil }) {
			t.Error("timed out waiting for a confirmed Invalidate")
		}
	}
	for _, in := range instances {
		for _, key := range keys {
			want := fmt.Sprintf("%s/%d", key, w.check.rows[key].version())
			var got string
			var err error
			ok := redistest.Within(bound, func() bool {
				got, err = in.get(t.Context(), key)
				return got == want
			})
			if !ok {
				t.Errorf("after quiet %s answers %q, %v; the database holds %s", in.name(), got, err, want)
			}
		}
	}
	for _, in := range instances {
		for _, key := range keys {
			want := fmt.Sprintf("%s/%d", key, w.check.rows[key].version())
			if got, err := in.get(t.Context(), key); got != want {
				t.Errorf("later %s answers %q, %v; the database holds %s", in.name(), got, err, want)
			}
		}
	}
}
