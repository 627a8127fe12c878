package tables

import (
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/go-nearside/nearside/internal/feedhook"
)

// call is the cache key of a wrapped function. It has the arguments themselves, so that an audit can repeat it.
type call struct {
	arguments [maxArguments]any
	origin    feedhook.Origin // only with Shared, because another database may have the same function
}

func (s signature) keyOf(arguments []reflect.Value) (key call) {
	for i, argument := range arguments {
		if s.hasTime[i] {
			key.arguments[i] = withCanonicalTimes(argument)
		} else {
			key.arguments[i] = argument.Interface()
		}
	}
	return key
}

func (c call) values(count int) (values []reflect.Value) {
	for _, argument := range c.arguments[:count] {
		values = append(values, reflect.ValueOf(argument))
	}
	return values
}

// String is for the messages of cachetest.Verify. Logs and Redis have only a digest, because an argument may be a token.
func (c call) String() string {
	var texts []string
	for _, argument := range c.arguments {
		if argument != nil {
			texts = append(texts, fmt.Sprintf("%+v", argument))
		}
	}
	return "(" + strings.Join(texts, ", ") + ")"
}

func (c call) append(dst []byte) []byte { return c.appendArguments(append(dst, c.origin...)) }

func (c call) appendArguments(dst []byte) []byte {
	dst = append(dst, '0') // as in v0.6.0
	for _, argument := range c.arguments {
		if argument != nil {
			dst = appendValue(dst, reflect.ValueOf(argument))
		}
	}
	return dst
}

var timeType = reflect.TypeFor[time.Time]()

// appendValue appends a text that differs for any two values of a type that notByValue accepts.
func appendValue(dst []byte, v reflect.Value) []byte {
	dst = append(dst, ' ')
	switch {
	case v.Type() == timeType:
		t, _ := reflect.TypeAssert[time.Time](v)
		dst = t.AppendFormat(dst, time.RFC3339Nano)
		return strconv.AppendQuote(dst, t.Location().String())
	case v.CanInt():
		return strconv.AppendInt(dst, v.Int(), 10)
	case v.CanUint():
		return strconv.AppendUint(dst, v.Uint(), 10)
	case v.CanFloat():
		return strconv.AppendFloat(dst, v.Float(), 'g', -1, 64)
	}
	switch v.Kind() {
	case reflect.Bool:
		return strconv.AppendBool(dst, v.Bool())
	case reflect.String:
		return strconv.AppendQuote(dst, v.String())
	case reflect.Array:
		for i := range v.Len() {
			dst = appendValue(dst, v.Index(i))
		}
	case reflect.Struct:
		for i := range v.NumField() {
			dst = appendValue(dst, v.Field(i))
		}
	}
	return dst
}

// notByValue returns a part of an argument's type that appendValue cannot encode, or nil.
func notByValue(t reflect.Type) reflect.Type {
	return partNotByValue(t, true)
}

func partNotByValue(t reflect.Type, exported bool) reflect.Type {
	zero := reflect.Zero(t)
	switch kind := t.Kind(); {
	case t == timeType && exported: // reflection cannot read it otherwise
		return nil
	case t == timeType:
		return t
	case zero.CanInt(), zero.CanUint(), zero.CanFloat(), kind == reflect.Bool, kind == reflect.String:
		return nil
	case kind == reflect.Array:
		return partNotByValue(t.Elem(), exported)
	case kind != reflect.Struct:
		return t
	}
	for f := range t.Fields() {
		if part := partNotByValue(f.Type, exported && f.IsExported()); part != nil {
			return part
		}
	}
	return nil
}
