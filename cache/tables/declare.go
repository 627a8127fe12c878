package tables

import (
	"reflect"
	"slices"
)

// Dependency declares rows that a function reads. Declare one for each table of its query. It is immutable, and can be
// passed to several calls of [Wrap].
//
// A table is named as in the rules of its feed. A key is an integer, a string or a UUID, a pointer to one, or a
// driver.Valuer that returns one. A function that returns a key may return a slice of them instead.
//
// The key of a [Key] or [Field] is not set if it is nil, empty or zero. A call depends on the rows of each key that is set. It depends
// on the whole table if that has none, or if a key is NULL.
type Dependency struct {
	table, column   string
	columns, ignore []string

	from     origin
	argument int // its position from 1; only with hasArg
	hasArg   bool
	input    reflect.Type // of key; nil if the argument is the key
	keyType  reflect.Type
	key      func(input any) any

	index int // of the argument or the returned value that has the keys; set by signature.bind
}

// origin is where the keys of a dependency come from.
type origin int

const (
	fromArgument origin = iota + 1
	fromResult
	fromElements
	wholeTable
)

func (d Dependency) apply(s *settings) { s.dependencies = append(s.dependencies, d) }

// Key declares the rows whose column equals the function's argument or one of its elements, including rows that are inserted later.
// If the function has several arguments, choose one with [Dependency.Arg].
func Key(table, column string) Dependency {
	return Dependency{table: table, column: column, from: fromArgument}
}

// Field is [Key] for a part of the argument of type A, such as a field of the parameters that sqlc generates. For a filter,
// declare each optional field that selects rows. The function is not called for a nil pointer.
func Field[A, K any](table, column string, key func(A) K) Dependency {
	return withAccessor(table, column, fromArgument, key)
}

// Result declares the rows whose column equals a key in the function's result. For a lookup by any unique column, or a row
// that the result refers to, name the primary key. For child rows, name their foreign key and return the ID of the parent,
// which also covers those that do not exist yet. Among several returned values, it applies to the one of the type V.
func Result[V, K any](table, column string, key func(V) K) Dependency {
	return withAccessor(table, column, fromResult, key)
}

// Each is [Result] for each element of a slice or map. It does not cover new elements, so the function also needs a
// [Key], [Field] or [Table].
func Each[E, K any](table, column string, key func(E) K) Dependency {
	return withAccessor(table, column, fromElements, key)
}

// Table declares all rows of a table, as is needed for an aggregate, a range or a search.
func Table(table string) Dependency { return Dependency{table: table, from: wholeTable} }

func withAccessor[In, K any](table, column string, from origin, key func(In) K) Dependency {
	d := Dependency{table: table, column: column, from: from, input: reflect.TypeFor[In](), keyType: reflect.TypeFor[K]()}
	if key != nil {
		d.key = func(input any) any { return key(input.(In)) }
	}
	return d
}

// Arg selects the argument of a [Key] or [Field] by its position. The first one after the context is 1.
func (d Dependency) Arg(position int) Dependency {
	d.argument = position
	d.hasArg = true
	return d
}

// Columns lists all columns of the table that the query uses, including those in its conditions and its order. Updates of
// the others then invalidate nothing. With PostgreSQL, they must be part of the replica identity.
func (d Dependency) Columns(columns ...string) Dependency {
	d.columns = slices.Concat(d.columns, columns)
	return d
}

// Ignore is the alternative to Columns: it lists the columns whose updates invalidate nothing, such as the time of the last
// login. If the result contains them, they are stale. Audits skip the fields that are named like them, or that have a tag
// such as db:"seen_at".
func (d Dependency) Ignore(columns ...string) Dependency {
	d.ignore = slices.Concat(d.ignore, columns)
	return d
}
