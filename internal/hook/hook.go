// Package hook lets the packages of this module use a public type beyond its API.
//
// The type embeds a Field under an unexported alias. Neither that nor its method can be named by an application, so the API
// does not grow, and the compiler checks the argument of Of. Packages cachehook, feedhook and bushook have the interfaces
// that such fields hold.
package hook

// Field holds the internal side of a public type.
type Field[T any] struct{ value T }

// New returns a field with a value.
func New[T any](value T) Field[T] { return Field[T]{value} }

func (f *Field[T]) inside() T { return f.value }

// Public is a pointer to a type that embeds a Field.
type Public[T any] interface{ inside() T }

// Of returns the internal side of a public value.
func Of[T any](public Public[T]) T { return public.inside() }
