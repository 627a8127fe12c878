package cache

import (
	"cmp"
	"context"
	"math/bits"
	"slices"
	"unsafe"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/engine/loading"
	"github.com/go-nearside/nearside/cache/internal/engine/reading"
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
func (k *keyed[K]) hit(ctx context.Context, key K, loader loading.Loader) *base.Row {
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
	if row == nil || *local.KeyOf[K](row) != key || !e.Reader.Serves(ctx, row) {
		return nil
	}
	if observed || row.Lagging {
		e.Reader.ObserveHit(ctx, row)
	}
	if e.Auditor.Sampled(tier.CountHits(1)) && loader != nil {
		e.Auditor.Audit(ctx, row)
	}
	if row.Refreshable() && loader != nil && e.Reader.Refresher.Claim(row, hash) {
		e.Reader.Refresher.Refresh(ctx, loader, []*base.Row{row})
	}
	return row
}

// local is like hit, but returns an answer, which is zero for a miss.
func (k *keyed[K]) local(ctx context.Context, key K, loader loading.Loader) reading.Answer {
	if row := k.hit(ctx, key, loader); row != nil {
		return reading.LocalAnswer(row)
	}
	return reading.Answer{}
}

// answer reads a key from any tier.
func (k *keyed[K]) answer(ctx context.Context, name string, key K, loader loading.Loader) reading.Answer {
	if a := k.local(ctx, key, loader); a.Row != nil {
		return a
	}
	return k.read(ctx, name, key, reading.Plan{Loader: loader})
}

// read reads a key that the local tier did not serve. It wraps a failure with the name of the operation.
func (k *keyed[K]) read(ctx context.Context, name string, key K, plan reading.Plan) reading.Answer {
	op := k.newOp(key)
	k.core.Read(ctx, &plan, op)
	a := *op.Result
	k.core.Reader.Release(op)
	if isFailure(a.Err, plan.Loader) {
		a.Err = k.opError(name, key, a.Err)
	}
	return a
}

func (k *keyed[K]) newOp(key K) *reading.Op {
	op := k.core.Reader.NewOp()
	*op.Key.(*K) = k.keys.Clone(key)
	return op
}

// isFailure reports whether the error of a read is more than the absence of a value.
func isFailure(err error, loader loading.Loader) bool {
	switch err {
	case nil, ErrNotFound:
		return false
	case ErrNotCached:
		return loader != nil // the loader has returned it
	}
	return true
}

// readMany reads keys, and calls found for each distinct one that has a value.
func (k *keyed[K]) readMany(ctx context.Context, keys []K, loader loading.Loader, found func(K, *base.Row) error) error {
	keys, passed := k.normalAll(keys)
	if passed != nil {
		foundAs := found
		found = func(key K, row *base.Row) (err error) {
			for _, spelling := range passed[key] {
				err = cmp.Or(err, foundAs(spelling, row))
			}
			return err
		}
	}
	var failed map[K]error
	hit := func(key K, row *base.Row) {
		if row.Negative {
			return
		}
		if err := found(key, row); err != nil {
			failed = withError(failed, key, err)
		}
	}
	k.readEach(ctx, keys, loader, hit, func(key K, a reading.Answer) {
		if a.Err == nil {
			hit(key, a.Row)
		} else if isFailure(a.Err, loader) {
			failed = withError(failed, key, a.Err)
		}
	})
	return k.batchError("get many", passed.restore(failed))
}

// answers is like readMany, but takes normalized keys, and returns the complete answer for each.
func (k *keyed[K]) answers(ctx context.Context, keys []K, loader loading.Loader) map[K]*reading.Answer {
	answers := make(map[K]*reading.Answer, len(keys))
	add := func(key K, a reading.Answer) { answers[key] = &a }
	k.readEach(ctx, keys, loader, func(key K, row *base.Row) { add(key, reading.LocalAnswer(row)) }, add)
	return answers
}

// readEach reads keys in parts. For each distinct one, it calls hit if the local tier has an entry, which avoids the cost
// of building an answer, and otherwise answered.
func (k *keyed[K]) readEach(ctx context.Context, keys []K, loader loading.Loader, hit func(K, *base.Row), answered func(K, reading.Answer)) {
	ctx = k.core.Immediate(ctx)
	bypassed := mode.Of(ctx).Bypasses()
	plan := reading.Plan{Loader: loader, Batch: true}
	if bypassed || len(keys) > reading.MaxBatch {
		keys = distinct(keys)
	}
	for len(keys) > 0 {
		var ops []*reading.Op
		part := keys[:min(len(keys), reading.MaxBatch)]
		keys = keys[len(part):]
		if bypassed { // such keys need no encoding
			for _, key := range part {
				ops = append(ops, k.newOp(key))
			}
		} else {
			ops = k.hitMany(ctx, part, loader, hit, answered)
		}
		if len(ops) == 0 {
			continue
		}

		k.core.Read(ctx, &plan, ops...)
		for _, op := range ops {
			answered(*op.Key.(*K), *op.Result)
			k.core.Reader.Release(op)
		}
	}
}

// smallBatch is the number of keys up to which a batch keeps its working memory on the stack.
const smallBatch = 128

// hitMany is hit for a batch. It returns an op for each distinct key that has missed, and passes invalid ones to fail.
func (k *keyed[K]) hitMany(ctx context.Context, keys []K, loader loading.Loader, hit func(K, *base.Row), fail func(K, reading.Answer)) []*reading.Op {
	e := k.core.Engine
	hashes, positions := k.hashDistinct(keys, make([]uint64, 0, smallBatch), make([]int32, 0, smallBatch), fail)
	tier, observed := e.LocalFor(ctx)
	if tier == nil {
		return k.newOps(keys, positions, fail)
	}
	var due, sampled []*base.Row
	now := tier.Now()
	serial := e.Auditor.FirstSerial()
	missing := positions[:0]
	tier.Prefetch(hashes)
	for i, at := range positions {
		row := tier.Find(hashes[i], now)
		if row == nil || *local.KeyOf[K](row) != keys[at] || !e.Reader.Serves(ctx, row) {
			missing = append(missing, at)
			continue
		}
		if observed || row.Lagging {
			e.Reader.ObserveHit(ctx, row)
		}
		if row.Refreshable() && loader != nil && e.Reader.Refresher.Claim(row, hashes[i]) {
			due = append(due, row)
		}
		if e.Auditor.Sampled(serial+uint64(i)) && loader != nil {
			sampled = append(sampled, row)
		}
		hit(keys[at], row)
	}
	tier.CountHits(len(positions) - len(missing))
	e.Reader.Refresher.Refresh(ctx, loader, due)
	e.Auditor.Audit(ctx, sampled...)
	return k.newOps(keys, missing, fail)
}

// hashDistinct appends the hash and position of each distinct key. It uses an open-addressing table, which is
// cheaper than a map because the hashes are needed anyway.
func (k *keyed[K]) hashDistinct(keys []K, hashes []uint64, positions []int32, fail func(K, reading.Answer)) ([]uint64, []int32) {
	size := 1 << bits.Len(uint(2*len(keys)))
	slots := slices.Grow(make([]int32, 0, 4*smallBatch), size)[:size] // a position plus one; mostly 0
	for at, key := range keys {
		hash, ok := k.keys.Hash(key)
		if !ok {
			if _, _, err := k.keys.Physical(key); err != nil {
				fail(key, reading.Answer{Err: err})
				continue
			}
		}
		i := int(hash) & (size - 1)
		for slots[i] != 0 && keys[slots[i]-1] != key {
			i = (i + 1) & (size - 1)
		}
		if slots[i] == 0 {
			slots[i] = int32(at + 1)
			hashes = append(hashes, hash)
			positions = append(positions, int32(at))
		}
	}
	return hashes, positions
}

// maxGuess limits the memory that is reserved for the keys of a batch before their lengths are known.
const maxGuess = 64 << 10

// newOps returns an op for the key at each position. Their physical keys share one allocation.
func (k *keyed[K]) newOps(keys []K, positions []int32, fail func(K, reading.Answer)) []*reading.Op {
	ops := make([]*reading.Op, 0, len(positions))
	var physical []byte
	for i, at := range positions {
		from := len(physical)
		longer, hash, err := k.keys.AppendPhysical(physical, keys[at])
		if err != nil {
			fail(keys[at], reading.Answer{Err: err})
			continue
		}
		physical = longer
		if from == 0 { // the others are probably about as long
			physical = slices.Grow(physical, min((len(positions)-i-1)*(len(physical)+2), maxGuess))
		}
		op := k.newOp(keys[at])
		op.Physical = unsafe.String(&physical[from], len(physical)-from) // later appends do not change these bytes
		op.Hash = hash
		ops = append(ops, op)
	}
	return ops
}

func (k *keyed[K]) set(ctx context.Context, row *base.Row) error {
	return k.opError("set", *local.KeyOf[K](row), k.core.Set(ctx, []*base.Row{row})[0])
}

// writeMany normalizes the keys of rows, and passes the rows to write, which returns an error for each.
func (k *keyed[K]) writeMany(ctx context.Context, op string, rows []*base.Row, write func(context.Context, []*base.Row) []error) error {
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
	valid := make([]K, 0, 1) // on the stack for a single key
	physical := make([]string, 0, len(keys))
	for _, key := range keys {
		if p, _, err := k.keys.Physical(key); err != nil {
			failed = withError(failed, key, err)
		} else {
			valid = append(valid, key)
			physical = append(physical, p)
		}
	}
	for i, err := range k.core.Invalidator.Invalidate(ctx, physical) {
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
			seen[key] = struct{}{}
			once = append(once, key)
		}
	}
	return once
}
