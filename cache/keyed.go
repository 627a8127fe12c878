package cache

import (
	"context"
	"math/bits"
	"slices"
	"unsafe"

	"github.com/go-nearside/nearside/cache/internal/engine"
	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/cache/internal/local"
	"github.com/go-nearside/nearside/cache/internal/mode"
)

// keyed is the part of a Cache that depends only on its key type. It serves local hits, and passes everything else to
// the engine. Its methods for one key take a normalized key; those for a batch normalize the keys themselves.
type keyed[K comparable] struct {
	core      *core
	keys      *keys.Encoder[K]
	normalize func(K) K // Hooks.Normalize
}

// hit returns a key's local entry or nil, and starts a refresh or an audit if one is due.
func (k *keyed[K]) hit(ctx context.Context, key K, loader engine.Loader) *engine.Row {
	e := k.core.Engine
	tier, observed := e.LocalFor(ctx)
	if tier == nil {
		return nil
	}
	hash, ok := k.keys.Hash(key)
	if !ok {
		return nil
	}
	row := tier.Find(hash, tier.Now())
	if row == nil || *local.KeyOf[K](row) != key || !engine.Serves(ctx, row) {
		return nil
	}
	if observed {
		e.ObserveHit(ctx, row)
	}
	if e.Sampled(tier.CountHits(1)) && loader != nil {
		e.Audit(ctx, row)
	}
	if row.Refreshable() && loader != nil && e.ClaimRefresh(row, hash) {
		e.Refresh(ctx, loader, []*engine.Row{row})
	}
	return row
}

// local is like hit, but returns an answer, which is zero for a miss.
func (k *keyed[K]) local(ctx context.Context, key K, loader engine.Loader) engine.Answer {
	if row := k.hit(ctx, key, loader); row != nil {
		return engine.LocalAnswer(row)
	}
	return engine.Answer{}
}

// answer reads a key from any tier.
func (k *keyed[K]) answer(ctx context.Context, name string, key K, loader engine.Loader) engine.Answer {
	if a := k.local(ctx, key, loader); a.Row != nil {
		return a
	}
	return k.read(ctx, name, key, engine.Plan{Loader: loader})
}

// read reads a key that the local tier did not serve. It wraps a failure with the name of the operation.
func (k *keyed[K]) read(ctx context.Context, name string, key K, plan engine.Plan) engine.Answer {
	op := k.newOp(key)
	k.core.Read(ctx, &plan, op)
	a := *op.Result
	if k.core.Release(op); isFailure(a.Err, plan.Loader) {
		a.Err = k.opError(name, key, a.Err)
	}
	return a
}

func (k *keyed[K]) newOp(key K) *engine.Op {
	op := k.core.NewOp()
	*op.Key.(*K) = k.keys.Clone(key)
	return op
}

// isFailure reports whether the error of a read is more than the absence of a value.
func isFailure(err error, loader engine.Loader) bool {
	return err != nil && err != ErrNotFound && (err != ErrNotCached || loader != nil)
}

// readMany reads keys, and calls found for each distinct one that has a value.
func (k *keyed[K]) readMany(ctx context.Context, keys []K, loader engine.Loader, found func(K, *engine.Row)) error {
	keys, passed := k.normalAll(keys)
	if passed != nil {
		foundAs := found
		found = func(key K, row *engine.Row) {
			for _, spelling := range passed[key] {
				foundAs(spelling, row)
			}
		}
	}
	var failed map[K]error
	hit := func(key K, row *engine.Row) {
		if !row.Negative {
			found(key, row)
		}
	}
	k.readEach(ctx, keys, loader, hit, func(key K, a engine.Answer) {
		if a.Err == nil {
			found(key, a.Row)
		} else if isFailure(a.Err, loader) {
			failed = withError(failed, key, a.Err)
		}
	})
	return k.batchError("get many", passed.restore(failed))
}

// answers is like readMany, but takes normalized keys, and returns the complete answer for each.
func (k *keyed[K]) answers(ctx context.Context, keys []K, loader engine.Loader) map[K]*engine.Answer {
	answers := make(map[K]*engine.Answer, len(keys))
	add := func(key K, a engine.Answer) { answers[key] = &a }
	k.readEach(ctx, keys, loader, func(key K, row *engine.Row) { add(key, engine.LocalAnswer(row)) }, add)
	return answers
}

// readEach reads keys in parts. For each distinct one, it calls hit if the local tier has an entry, which avoids the cost
// of building an answer, and otherwise answered.
func (k *keyed[K]) readEach(ctx context.Context, keys []K, loader engine.Loader, hit func(K, *engine.Row), answered func(K, engine.Answer)) {
	ctx = k.core.Immediate(ctx)
	bypassed, plan := mode.Of(ctx).Bypasses(), engine.Plan{Loader: loader, Batch: true}
	if bypassed || len(keys) > engine.MaxBatch {
		keys = distinct(keys)
	}
	for len(keys) > 0 {
		var ops []*engine.Op
		part := keys[:min(len(keys), engine.MaxBatch)]
		if keys = keys[len(part):]; bypassed { // such keys need no encoding
			for _, key := range part {
				ops = append(ops, k.newOp(key))
			}
		} else if ops = k.hitMany(ctx, part, loader, hit, answered); len(ops) == 0 {
			continue
		}
		k.core.Read(ctx, &plan, ops...)
		for _, op := range ops {
			answered(*op.Key.(*K), *op.Result)
			k.core.Release(op)
		}
	}
}

// smallBatch is the number of keys up to which a batch keeps its working memory on the stack.
const smallBatch = 128

// hitMany is hit for a batch. It returns an op for each distinct key that has missed, and passes invalid ones to fail.
func (k *keyed[K]) hitMany(ctx context.Context, keys []K, loader engine.Loader, hit func(K, *engine.Row), fail func(K, engine.Answer)) []*engine.Op {
	e := k.core.Engine
	hashes, positions := k.hashDistinct(keys, make([]uint64, 0, smallBatch), make([]int32, 0, smallBatch), fail)
	tier, observed := e.LocalFor(ctx)
	if tier == nil {
		return k.newOps(keys, positions, fail)
	}
	var due, sampled []*engine.Row
	now, serial, missing := tier.Now(), e.FirstSerial(), positions[:0]
	tier.Prefetch(hashes)
	for i, at := range positions {
		row := tier.Find(hashes[i], now)
		if row == nil || *local.KeyOf[K](row) != keys[at] || !engine.Serves(ctx, row) {
			missing = append(missing, at)
			continue
		}
		if observed {
			e.ObserveHit(ctx, row)
		}
		if row.Refreshable() && loader != nil && e.ClaimRefresh(row, hashes[i]) {
			due = append(due, row)
		}
		if e.Sampled(serial+uint64(i)) && loader != nil {
			sampled = append(sampled, row)
		}
		hit(keys[at], row)
	}
	tier.CountHits(len(positions) - len(missing))
	e.Refresh(ctx, loader, due)
	e.Audit(ctx, sampled...)
	return k.newOps(keys, missing, fail)
}

// hashDistinct appends the hash and position of each distinct key. It uses an open-addressing table, which is
// cheaper than a map because the hashes are needed anyway.
func (k *keyed[K]) hashDistinct(keys []K, hashes []uint64, positions []int32, fail func(K, engine.Answer)) ([]uint64, []int32) {
	size := 1 << bits.Len(uint(2*len(keys)))
	slots := slices.Grow(make([]int32, 0, 4*smallBatch), size)[:size] // a position plus one; mostly 0
	for at, key := range keys {
		hash, ok := k.keys.Hash(key)
		if !ok {
			if _, _, err := k.keys.Physical(key); err != nil {
				fail(key, engine.Answer{Err: err})
				continue
			}
		}
		i := int(hash) & (size - 1)
		for slots[i] != 0 && keys[slots[i]-1] != key {
			i = (i + 1) & (size - 1)
		}
		if slots[i] == 0 {
			slots[i], hashes, positions = int32(at+1), append(hashes, hash), append(positions, int32(at))
		}
	}
	return hashes, positions
}

// maxGuess limits the memory that is reserved for the keys of a batch before their lengths are known.
const maxGuess = 64 << 10

// newOps returns an op for the key at each position. Their physical keys share one allocation.
func (k *keyed[K]) newOps(keys []K, positions []int32, fail func(K, engine.Answer)) []*engine.Op {
	ops := make([]*engine.Op, 0, len(positions))
	var physical []byte
	for i, at := range positions {
		from := len(physical)
		longer, hash, err := k.keys.AppendPhysical(physical, keys[at])
		if err != nil {
			fail(keys[at], engine.Answer{Err: err})
			continue
		}
		if physical = longer; from == 0 { // the others are probably about as long
			physical = slices.Grow(physical, min((len(positions)-i-1)*(len(physical)+2), maxGuess))
		}
		op := k.newOp(keys[at])
		op.Physical, op.Hash = unsafe.String(&physical[from], len(physical)-from), hash // later appends do not change these bytes
		ops = append(ops, op)
	}
	return ops
}

func (k *keyed[K]) set(ctx context.Context, row *engine.Row) error {
	return k.opError("set", *local.KeyOf[K](row), k.core.Set(ctx, []*engine.Row{row})[0])
}

// writeMany normalizes the keys of rows, and passes the rows to write, which returns an error for each.
func (k *keyed[K]) writeMany(ctx context.Context, op string, rows []*engine.Row, write func(context.Context, []*engine.Row) []error) error {
	keys := make([]K, len(rows))
	for i, row := range rows {
		keys[i] = *local.KeyOf[K](row)
	}
	keys, passed := k.normalAll(keys)
	var failed map[K]error
	unambiguous := rows[:0]
	for i, row := range rows {
		if len(passed[keys[i]]) > 1 { // a map has no order, so neither value is the later one
			failed = withError(failed, keys[i], errAmbiguous)
			continue
		}
		*local.KeyOf[K](row) = keys[i]
		unambiguous = append(unambiguous, row)
	}
	for i, err := range write(ctx, unambiguous) {
		failed = withError(failed, *local.KeyOf[K](unambiguous[i]), err)
	}
	return k.batchError(op, passed.restore(failed))
}

func (k *keyed[K]) invalidate(ctx context.Context, keys []K) error {
	if k.core.Stopped() {
		return wrap("invalidate %s: %w", k.core.Name, ErrClosed)
	}
	keys, passed := k.normalAll(keys)
	if len(keys) > 1 {
		keys = distinct(keys)
	}
	var failed map[K]error
	valid, physical := make([]K, 0, 1), make([]string, 0, len(keys)) // the former is on the stack for a single key
	for _, key := range keys {
		if p, _, err := k.keys.Physical(key); err != nil {
			failed = withError(failed, key, err)
		} else {
			valid, physical = append(valid, key), append(physical, p)
		}
	}
	for i, err := range k.core.Invalidate(ctx, physical) {
		if err != nil {
			failed = withError(failed, k.keys.Clone(valid[i]), err)
		}
	}
	return k.batchError("invalidate", passed.restore(failed))
}

// distinct returns each key once.
func distinct[K comparable](keys []K) []K {
	seen := make(map[K]struct{}, len(keys))
	once := make([]K, 0, len(keys))
	for _, key := range keys {
		if _, again := seen[key]; !again {
			seen[key], once = struct{}{}, append(once, key)
		}
	}
	return once
}
