package tables

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/go-nearside/nearside/cache/internal/byvalue"
	"github.com/go-nearside/nearside/internal/deepcopy"
	"github.com/go-nearside/nearside/internal/errlist"
	"github.com/go-nearside/nearside/internal/option"
)

var contextType = reflect.TypeFor[context.Context]()

// signature describes a function that can be wrapped.
type signature struct {
	hasContext  bool
	contextKeys []*keyFunc

	arguments    []reflect.Type // without the context
	argumentKeys []*keyFunc     // one for each argument; nil if it is compared by value
	maxBytes     int            // of their text

	values []reflect.Type // that are returned before the error
	result reflect.Type   // see results.go
	copier *deepcopy.Copier
}

func signatureOf(fn reflect.Value, with settings) (s signature, err error) {
	if fn.Kind() != reflect.Func || fn.IsNil() {
		return s, option.Refuse("the function", "nil or not a function", "pass the original function, such as store.userByID")
	}
	t := fn.Type()
	s.arguments = slices.Collect(t.Ins())
	s.hasContext = t.NumIn() > 0 && t.In(0) == contextType
	if s.hasContext {
		s.arguments = s.arguments[1:]
	}
	last := t.NumOut() - 1
	if last < 1 || t.Out(last) != reflect.TypeFor[error]() {
		return s, option.Refuse("the function", t, "must return at least a value and an error, so that a failed query is not cached")
	}
	s.values = slices.Collect(t.Outs())[:last]
	s.result = resultType(s.values)

	if err := s.setKeyFuncs(with.keyFuncs); err != nil {
		return s, err
	}
	return s, errlist.Join(s.checkArguments(), s.setCopier(with.copyFuncs))
}

func (s *signature) setKeyFuncs(funcs []*keyFunc) error {
	s.argumentKeys = make([]*keyFunc, len(s.arguments))
	for i, k := range funcs {
		isContext := s.hasContext && k.input == contextType
		var problem error
		switch {
		case k.of == nil:
			problem = errors.New("its function is nil")
		case !isContext && slices.ContainsFunc(funcs[:i], func(other *keyFunc) bool { return other.input == k.input }):
			problem = errors.New("that type already has one; combine them")
		case !isContext && !slices.Contains(s.arguments, k.input):
			problem = fmt.Errorf("its function must take the context or the type of one of the arguments %v", s.arguments)
		case checkComparable(k.output) != nil:
			problem = fmt.Errorf("its key cannot be compared, because %w; return plain data", checkComparable(k.output))
		}
		if problem != nil {
			return option.Refuse(fmt.Sprint("the CacheKey for ", k.input), "invalid", problem.Error())
		}

		if isContext {
			s.contextKeys = append(s.contextKeys, k)
		}
		for n, argument := range s.arguments {
			if argument == k.input {
				s.argumentKeys[n] = k
			}
		}
	}
	return nil
}

func (s *signature) checkArguments() error {
	s.maxBytes = maxPlainBytes
	for i, argument := range s.arguments {
		if !byvalue.Plain(argument) {
			s.maxBytes = maxArgumentBytes
		}
		if err := checkComparable(argument); err != nil && s.argumentKeys[i] == nil {
			return option.Refuse(fmt.Sprint("argument ", i+1), argument, fmt.Sprintf("cannot be compared by value, because %v; "+
				"compute its key with tables.CacheKey, and return false for a transaction", err))
		}
	}
	return nil
}

// checkComparable returns why the values of a type cannot be part of a cache key.
func checkComparable(t reflect.Type) error {
	if t.Kind() == reflect.Interface && t.NumMethod() > 0 {
		return errors.New("an interface with methods may hold a database handle")
	}
	return byvalue.Check(t)
}

func (s *signature) setCopier(funcs []deepcopy.Func) error {
	for _, f := range funcs {
		kind := f.Type.Kind()
		supported := kind == reflect.Pointer || kind == reflect.Struct || kind == reflect.Interface && f.Type.NumMethod() > 0
		if f.Copy == nil || !supported {
			return option.Refuse(fmt.Sprint("the Copy for ", f.Type), "invalid", "needs a function that takes a pointer, a struct or an interface with methods")
		}
	}
	s.copier = deepcopy.NewCopier(funcs...)
	for _, value := range s.values {
		if err := s.copier.Check(value); err != nil {
			return option.Refuse("the result", value, fmt.Sprintf("cannot be copied for each caller, because %v; %s", err, copyRemedy))
		}
	}
	return nil
}

const copyRemedy = "return plain data, or pass a function that copies the struct with that field, as in tables.Copy(proto.Clone) for protobuf messages"

func (s *signature) hasArgumentKeys() bool {
	return slices.ContainsFunc(s.argumentKeys, func(k *keyFunc) bool { return k != nil })
}
