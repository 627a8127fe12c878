package lookups

import (
	"context"
	"reflect"
	"slices"
	"strings"
	"sync"
)

// kind is what a value can do to a result, from least to most.
type kind uint8

const (
	absent kind = iota
	harmless
	other
	pool // it can begin a transaction, which other callers may have under its key
	transaction
)

// value describes the result of a lookup.
type value struct {
	kind kind
	is   any
}

// observers are the paths of the packages that only log or trace, with those below them. Their keys and values are harmless.
var observers = []string{
	"log", "go.uber.org/zap", "github.com/rs/zerolog", "github.com/sirupsen/logrus", "github.com/go-logr/logr",
	"go.opentelemetry.io", "github.com/exaring/otelpgx", "github.com/XSAM/otelsql", "github.com/uptrace/opentelemetry-go-extra", "gorm.io/plugin/opentelemetry",
}

const module = "github.com/go-nearside/nearside/"

// plumbing has the paths of the other packages whose keys are harmless: those of the standard library and of this one.
var plumbing = []string{
	"internal/nettrace", "net/http", "net/http/httptrace", "runtime/pprof", "runtime/trace",
	module + "cache/internal/caller", module + "cache/internal/engine/loading", module + "cache/internal/mode", module + "internal/barrier", module + "lock",
}

// goRedis is the root of further such packages.
const goRedis = "github.com/redis/go-redis"

func isObserver(t reflect.Type) bool {
	return slices.ContainsFunc(observers, func(root string) bool { return isBelow(t, root) })
}

func isBelow(t reflect.Type, root string) bool { return strings.HasPrefix(packageOf(t)+"/", root+"/") }

// packageOf returns the path of the package that defines a type, or that of its elements.
func packageOf(t reflect.Type) string {
	for t.Name() == "" && (t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice) {
		t = t.Elem()
	}
	return t.PkgPath()
}

var harmlessKeys sync.Map // reflect.Type to bool

func isHarmlessKey(key any) bool {
	if key == nil || key == cancellationKey {
		return true
	}
	t := reflect.TypeOf(key)
	is, known := harmlessKeys.Load(t)
	if !known {
		is = isObserver(t) || isBelow(t, goRedis) || slices.Contains(plumbing, packageOf(t))
		harmlessKeys.Store(t, is)
	}
	return is.(bool)
}

// cancellationKey is the one key of package context, which its type does not identify.
var cancellationKey = func() (key any) {
	canceled, cancel := context.WithCancel(context.Background())
	cancel()
	_ = context.Cause(Watch(canceled, func(asked any) { key = asked }))
	return key
}()

// Watch returns a context that passes the key of each lookup to a function.
func Watch(ctx context.Context, asked func(key any)) context.Context { return &watched{ctx, asked} }

type watched struct {
	context.Context
	asked func(key any)
}

func (c *watched) Value(key any) any {
	c.asked(key)
	return c.Context.Value(key)
}

var kinds sync.Map // reflect.Type to kind

func classify(v any) value {
	if v == nil {
		return value{}
	}
	t := reflect.TypeOf(v)
	k, known := kinds.Load(t)
	if !known {
		k = kindOf(t)
		kinds.Store(t, k)
	}
	if k == transaction && packageOf(t) == "gorm.io/gorm" && isGORMPool(reflect.ValueOf(v)) {
		return value{pool, v}
	}
	return value{k.(kind), v}
}

// IsTransaction reports whether a value is a transaction.
func IsTransaction(v any) bool { return classify(v).kind == transaction }

func kindOf(t reflect.Type) kind {
	_, commits := t.MethodByName("Commit") // with any but a constant name, the linker would keep every method
	_, rollsBack := t.MethodByName("Rollback")
	_, begins := t.MethodByName("Begin")
	switch {
	case commits && rollsBack:
		return transaction
	case begins:
		return pool
	case isObserver(t):
		return harmless
	}
	return other
}

// isGORMPool reports whether a *gorm.DB, which always has Commit and Rollback, is outside a transaction.
func isGORMPool(db reflect.Value) bool {
	for _, field := range [...]string{"Statement", "ConnPool"} {
		db = reflect.Indirect(db)
		if db.Kind() != reflect.Struct {
			return false
		}
		db = db.FieldByName(field)
	}
	return db.Kind() == reflect.Interface && !db.IsNil() && !IsTransaction(db.Interface())
}
