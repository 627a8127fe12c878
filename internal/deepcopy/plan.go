package deepcopy

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"
	"unsafe"

	"github.com/go-nearside/nearside/internal/codec"
)

// plan lists what a shallow copy of a type still shares with the original.
type plan struct {
	t      reflect.Type
	kind   reflect.Kind
	copier *Copier

	flat          bool      // it shares nothing mutable
	maybeConstant bool      // see codec.IsConstant
	custom        *Func     // or nil
	blocked       *obstacle // no value can be copied, because the type contains a lock
	unlessNil     *obstacle // only nil can

	listOf    reflect.Kind // of the elements of a slice of strings or bytes; otherwise Invalid
	onlyLists bool         // all of fields are such slices

	fields    []fieldPlan  // of a struct, unless they are flat
	key, elem func() *plan // planned on first use, because a type can refer to itself
	transient []string     // the paths below it that are dropped
}

type fieldPlan struct {
	plan    *plan
	offset  uintptr
	path    string // such as ".Name"
	dropped bool
}

func (p *plan) valueAt(at unsafe.Pointer) reflect.Value { return reflect.NewAt(p.t, at).Elem() }

// planOf returns the plan of a type. The few that depend on paths are not shared.
func (c *Copier) planOf(t reflect.Type, transient []string) *plan {
	if len(transient) > 0 {
		return c.newPlan(t, transient)
	}
	known, ok := c.plans.Load(t)
	if !ok {
		known, _ = c.plans.LoadOrStore(t, c.newPlan(t, nil))
	}
	return known.(*plan)
}

func (c *Copier) newPlan(t reflect.Type, transient []string) *plan {
	p := &plan{t: t, kind: t.Kind(), copier: c, transient: transient, custom: c.funcFor(t)}
	lazily := func(t reflect.Type, step string) func() *plan {
		return sync.OnceValue(func() *plan { return c.planOf(t, pathsBelow(transient, step)) })
	}
	switch what := Obstacle(t); {
	case p.custom != nil:
	case Immutable(t):
		p.flat = true
	case what != "" && p.kind == reflect.Struct:
		p.blocked = &obstacle{what: fmt.Sprintf("is %s (%v)", what, t)}
	case what != "":
		p.unlessNil = &obstacle{what: fmt.Sprintf("is %s (%v)", what, t)}
	case p.kind == reflect.Struct:
		c.planFields(p)
	case p.kind == reflect.Array:
		p.elem = lazily(t.Elem(), "[]")
		p.flat = p.elem().flat || t.Len() == 0
	case p.kind == reflect.Pointer:
		p.elem = lazily(t.Elem(), "")
	case p.kind == reflect.Slice:
		p.elem = lazily(t.Elem(), "[]")
		if kind := t.Elem().Kind(); kind == reflect.String || kind == reflect.Uint8 {
			p.listOf = kind
		}
	case p.kind == reflect.Map:
		p.key = lazily(t.Key(), "[]")
		p.elem = lazily(t.Elem(), "[]")
	default:
		p.flat = p.kind != reflect.Interface
	}
	return p
}

func (c *Copier) planFields(p *plan) {
	for f := range p.t.Fields() {
		path := "." + f.Name
		field := fieldPlan{plan: c.planOf(f.Type, pathsBelow(p.transient, path)), offset: f.Offset, path: path}
		field.dropped = c.drops && codec.IsDropped(f, slices.Contains(p.transient, path))
		switch {
		case field.plan.flat && !field.dropped:
		case field.dropped:
			p.fields = append(p.fields, field)
		case field.plan.blocked != nil:
			p.blocked = field.plan.blocked.below(path)
			return
		case marksHandle(f.Type): // the copy must fail before it reads the other fields
			p.fields = slices.Insert(p.fields, 0, field)
		default:
			p.fields = append(p.fields, field)
		}
	}
	p.flat = len(p.fields) == 0
	p.maybeConstant = codec.MayBeConstant(p.t)
	p.onlyLists = !slices.ContainsFunc(p.fields, func(f fieldPlan) bool { return f.dropped || f.plan.listOf == reflect.Invalid })
}

// marksHandle reports whether a struct with a field of a type may be in use by other goroutines.
func marksHandle(t reflect.Type) bool {
	return Obstacle(t) != "" || t.Kind() == reflect.Pointer && codec.Synchronizes(t.Elem())
}

// pathsBelow returns the rest of the paths that begin with a step.
func pathsBelow(paths []string, step string) (below []string) {
	for _, path := range paths {
		rest, ok := strings.CutPrefix(path, step)
		if ok && strings.IndexAny(rest, ".[") == 0 {
			below = append(below, rest)
		}
	}
	return below
}

// Immutable reports whether copies must share the memory that a type points to. netip.Addr contains a unique.Handle.
func Immutable(t reflect.Type) bool {
	isTime := t.Kind() == reflect.Struct && t.ConvertibleTo(reflect.TypeFor[time.Time]())
	isType := t == reflect.TypeOf(t) // the runtime knows a type by its address
	return isTime || isType || t == reflect.TypeFor[*time.Location]() || t.PkgPath() == "unique"
}

// Obstacle describes a type whose copy would not behave like the original, or returns "".
func Obstacle(t reflect.Type) string {
	switch kind := t.Kind(); {
	case kind == reflect.Func:
		return "a function"
	case kind == reflect.Chan:
		return "a channel"
	case kind == reflect.UnsafePointer:
		return "an unsafe pointer"
	case codec.Synchronizes(t) && (kind == reflect.Struct || kind == reflect.Interface):
		return "for synchronization"
	case codec.IsMessageStateType(t):
		return "the state of a protobuf message"
	case (kind == reflect.Interface || kind == reflect.Pointer) && t.Implements(reflect.TypeFor[error]()):
		return "an error, whose copy errors.Is would not recognize"
	}
	return ""
}

// Check returns an error that names a part of t that cannot be copied once it is set. The contents of interfaces are left to New.
func (c *Copier) Check(t reflect.Type) error {
	if o := c.planOf(t, nil).firstObstacle(map[*plan]bool{}); o != nil {
		return o
	}
	return nil
}

func (p *plan) firstObstacle(seen map[*plan]bool) *obstacle {
	if seen[p] {
		return nil
	}
	seen[p] = true
	switch {
	case p.blocked != nil:
		return p.blocked
	case p.unlessNil != nil:
		return p.unlessNil
	case p.key != nil:
		return cmp.Or(p.key().firstObstacle(seen), p.elem().firstObstacle(seen)).below("[]")
	case p.elem != nil && p.kind == reflect.Pointer:
		return p.elem().firstObstacle(seen)
	case p.elem != nil:
		return p.elem().firstObstacle(seen).below("[]")
	}
	for _, f := range p.fields {
		if o := f.plan.firstObstacle(seen); o != nil {
			return o.below(f.path)
		}
	}
	return nil
}
