package cache

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/go-nearside/nearside/cache/internal/engine/base"
	"github.com/go-nearside/nearside/cache/internal/keys"
	"github.com/go-nearside/nearside/cache/internal/loadlimit"
	"github.com/go-nearside/nearside/cache/internal/pending"
	"github.com/go-nearside/nearside/cache/internal/store"
	"github.com/go-nearside/nearside/internal/guard"
	"github.com/go-nearside/nearside/internal/option"
)

var (
	// ErrNotFound means that the row does not exist. A loader reports this by omitting the key or
	// returning ErrNotFound, possibly wrapped. The result is cached for Policy.NegativeTTL.
	ErrNotFound = base.ErrNotFound

	// ErrNotCached reports that neither tier has a fresh entry, and that no loader was called.
	ErrNotCached = base.ErrNotCached

	// ErrClosed means that the client or cache is closed.
	ErrClosed = pending.ErrClosed

	// ErrBadKey means that a key is empty, longer than MaxKeyBytes or cannot be encoded.
	ErrBadKey = keys.ErrBadKey

	// ErrCodec means that a written value could not be stored without a loss, or that an authoritative cache cannot decode the
	// stored one. That includes a value of another type or codec, except with GrantsAccess, and with DeniesAccess one of a lower Policy.Schema.
	ErrCodec = base.ErrCodec

	// ErrUnconfirmed means that Redis did not confirm a delete, so other processes may serve the old
	// value. This process bypasses Redis for the key and retries the delete about twice a second and
	// during Close, so callers need not retry.
	//
	// [Stats].UnconfirmedKeys counts pending deletes. More than 100,000 in one cache are replaced by an
	// InvalidateAll, except in an authoritative cache, which does not retry further ones. If the error
	// also wraps ErrClosed, the delete was not sent and will not be retried.
	ErrUnconfirmed = pending.ErrUnconfirmed

	// ErrNotKept means that Set did not store its value, because Redis rejected it (usually when full or
	// read-only) or the key was written or invalidated concurrently. The previous entry is deleted unless
	// its higher version was the reason. Add, Replace, Extend and the Set of an authoritative cache leave
	// the previous entry, and return ErrUnavailable if Redis rejects them.
	ErrNotKept = base.ErrNotKept

	// ErrOverloaded reports that a load was shed because the queue for [Config].MaxLoads is not
	// moving fast enough. Respond with 503 or an equivalent status.
	ErrOverloaded = loadlimit.ErrOverloaded

	// ErrNested means that loading a key requires that same key, directly or through other loaders. Read one
	// row of the cycle from the source instead, or return the error. A loader that skips the key returns a
	// partial result, which is cached unless Policy.TrackDependencies is set.
	ErrNested = base.ErrNested

	// ErrUnavailable means that Redis is unavailable and Policy.Fallback forbids calling the loader. From
	// Add, Replace, Extend, Take and the Set of an authoritative cache, it means that Redis is unavailable or
	// refuses writes, and nothing has changed. It also replaces a miss in a denying cache once Redis has evicted keys.
	ErrUnavailable = base.ErrUnavailable

	// ErrUnknown means that Add, Replace, Extend, Take or the Set of an authoritative cache got no reply, so
	// its change may or may not have been applied. It is not retried, and Redis rejects a command that arrives
	// after Config.WriteBudget. It also means that Policy.WaitReplicas or WaitAOF was not met in time, or that
	// Redis evicts keys, so that it may lose a change that it has applied.
	ErrUnknown = base.ErrUnknown

	// ErrUnpublished means that Redis applied a change but did not publish the invalidation, usually
	// because the user lacks channel permissions. Other processes may serve the old value for up to
	// LocalTTL, and after InvalidateAll or InvalidateTags until their next poll. Retry after fixing
	// the permissions.
	ErrUnpublished = store.ErrUnpublished
)

// Committed reports whether the write function of a [Cache.Update] has succeeded, given the error of that Update. If
// so, an error only means that the cache may lag, and is no reason to fail the operation:
//
//	user, err := users.Update(ctx, id, save)
//	if !cache.Committed(err) {
//		return err
//	}
//
// It is true for nil, and false for the error of any other call. The error may be wrapped, and joined errors must all
// be committed. Unlike errors.Is, it is not misled by a write function that has failed with the error of another cache.
// Inside [InTx], it says nothing about the enclosing transaction.
func Committed(err error) bool {
	switch e := err.(type) {
	case nil:
		return true
	case *updateError:
		return e.committed
	case unprefixed: // another call of this package has failed with it
		return false
	case interface{ Unwrap() error }:
		return e.Unwrap() != nil && Committed(e.Unwrap())
	case interface{ Unwrap() []error }:
		uncommitted := func(err error) bool { return !Committed(err) }
		return len(e.Unwrap()) > 0 && !slices.ContainsFunc(e.Unwrap(), uncommitted)
	}
	return false
}

// updateError records for Committed how far an Update has come.
type updateError struct {
	err       error
	committed bool
}

func (e *updateError) Error() string { return e.err.Error() }

// Unwrap skips the wrapped error, which only adds the operation to the text.
func (e *updateError) Unwrap() error { return errors.Unwrap(e.err) }

// ConfigError describes an invalid field or argument and how to correct it. Find it with errors.As, as a *ConfigError.
// Its fields are:
//
//	Field  string // the name of the field or argument
//	Value  any    // its invalid value
//	Remedy string // what would be valid
type ConfigError = option.Error

// PanicError reports that a loader or codec panicked or called runtime.Goexit. Every waiting caller
// receives it. It unwraps to the panic's value if that is an error. Its fields are:
//
//	Value any    // the argument of panic
//	Stack []byte // the stack of the goroutine that panicked
type PanicError = guard.PanicError

// KeyErrors holds the errors for the failed keys of a batch; errors.Is and errors.As examine each. A
// loader may return one along with its values to fail individual keys. It must not be wrapped, because
// a wrapped error fails the whole batch.
type KeyErrors[K comparable] struct {
	ByKey map[K]error
}

func (e *KeyErrors[K]) Error() string { return e.text(func(key K) any { return key }) }

// text formats the errors. shown returns a key or its digest.
func (e *KeyErrors[K]) text(shown func(K) any) string {
	if e == nil {
		return "no key failed"
	}
	if len(e.ByKey) == 1 {
		for key, err := range e.ByKey {
			return fmt.Sprintf("key %s: %v", keyText(shown(key)), unprefixed{err})
		}
	}
	const most = 3
	texts := make([]string, 0, len(e.ByKey))
	for key, err := range e.ByKey {
		texts = append(texts, fmt.Sprintf("%s: %v", keyText(shown(key)), unprefixed{err}))
	}
	slices.Sort(texts) // makes the message deterministic
	more := ""
	if n := len(texts) - most; n > 0 {
		texts = texts[:most]
		more = fmt.Sprintf("; and %d more", n)
	}
	return fmt.Sprintf("%d keys failed; %s%s", len(e.ByKey), strings.Join(texts, "; "), more)
}

// Unwrap returns the errors of all keys.
func (e *KeyErrors[K]) Unwrap() []error {
	if e == nil {
		return nil
	}
	return slices.Collect(maps.Values(e.ByKey))
}

// rewordedError replaces the text of an error.
type rewordedError struct {
	err  error
	text string
}

func (e rewordedError) Error() string { return e.text }
func (e rewordedError) Unwrap() error { return e.err }

// keyText formats a key for an error message, and truncates it.
func keyText(key any) string {
	verb := "%#v"
	if _, ok := key.(fmt.Stringer); ok {
		verb = "%q" // quotes the result of String
	} else if reflect.ValueOf(key).CanUint() {
		verb = "%d"
	}
	text := fmt.Sprintf(verb, keys.Abbreviate(key, option.MaxShown))
	if len(text) > option.MaxShown {
		text = text[:option.MaxShown] + "..."
	}
	return text
}

// opError wraps the error of an operation once, with the operation, the cache and the key.
func opError(op, name string, key any, err error) error {
	return wrap("%s %s %s: %w", op, name, keyText(key), err)
}

const prefix = "cache: "

// wrap is fmt.Errorf with the package prefix, which it omits from the errors among args.
func wrap(format string, args ...any) error {
	for i, arg := range args {
		if err, ok := arg.(error); ok {
			args[i] = unprefixed{err}
		}
	}
	return fmt.Errorf(prefix+format, args...)
}

// unprefixed prints an error without a leading package prefix.
type unprefixed struct{ err error }

func (e unprefixed) Unwrap() error { return e.err }
func (e unprefixed) Error() string { return strings.TrimPrefix(fmt.Sprint(e.err), prefix) }

// notFoundError returns the error that callers get for a missing row, given Hooks.NotFoundError.
func notFoundError(ofDriver error) error {
	if ofDriver == nil {
		return ErrNotFound
	}
	return fmt.Errorf("%w: %w", ErrNotFound, ofDriver)
}

// recognizer combines Hooks.NotFound and Hooks.NotFoundError.
func recognizer(matches func(error) bool, ofDriver error) func(error) bool {
	if ofDriver == nil {
		return matches
	}
	return func(err error) bool { return errors.Is(err, ofDriver) || matches != nil && matches(err) }
}
