package configfile

import (
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/big"
	"net/netip"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/go-nearside/nearside/internal/option"
)

func decodesItself(t reflect.Type) bool {
	p := reflect.PointerTo(t)
	return p.Implements(reflect.TypeFor[encoding.TextUnmarshaler]()) || p.Implements(reflect.TypeFor[json.Unmarshaler]())
}

// decodeScalar sets v from a single value. If that is invalid, it describes the valid ones.
func decodeScalar(path string, tree any, v reflect.Value) (remedy string) {
	text := strings.TrimSpace(fmt.Sprint(tree))
	_, quoted := tree.(string)
	off := strings.EqualFold(text, "off") || tree == false // YAML 1.1 reads off as false
	switch {
	case v.Type() == reflect.TypeFor[netip.Prefix]():
		return setPrefix(text, v)
	case decodesItself(v.Type()):
		err := decodeJSON(tree, v)
		if self, ok := v.Addr().Interface().(encoding.TextUnmarshaler); ok && err != nil && !quoted {
			err = self.UnmarshalText([]byte(text)) // its error has the valid forms, and YAML 1.1 reads off as false
		}
		return remedyOf(err)
	case off && (v.CanInt() || v.CanFloat()):
		v.Set(reflect.ValueOf(option.Off).Convert(v.Type()))
	case v.Type() == durationType && quoted:
		return setDuration(text, v)
	case v.Type() == durationType:
		if !setInteger(text, 1, v) {
			return durationForms
		}
		d := time.Duration(v.Int())
		if 0 < d && d < time.Millisecond {
			return durationForms
		}
		if d > 0 {
			slog.Warn("nearside: a duration in a configuration file has no unit, so it is read as nanoseconds; write it like 90s or 1h", "key", path, "value", text, "read_as", d.String())
		}
	case (v.CanInt() || v.CanUint()) && isSize(path):
		remedy = setSize(text, v)
		if remedy == "" && lacksSizeUnit(path, text) {
			slog.Warn("nearside: a memory limit in a configuration file has no unit, so it is read as bytes; write it like 64MiB", "key", path, "value", text)
		}
		return remedy
	case v.CanInt() || v.CanUint():
		if !setInteger(text, 1, v) {
			return fmt.Sprintf("must be a whole number that fits into %v, such as 20", v.Kind())
		}
	case v.CanFloat():
		f, err := strconv.ParseFloat(text, v.Type().Bits())
		if err != nil || !decimal.MatchString(text) {
			return "must be a number, such as 0.5"
		}
		v.SetFloat(f)
	case v.Kind() == reflect.Bool:
		b, ok := booleans[strings.ToLower(text)]
		if !ok {
			return "must be true, false, yes, no, on or off"
		}
		v.SetBool(b)
	case v.Kind() == reflect.String && !quoted:
		return `must be text; put it in quotes, such as "1"`
	case v.Kind() == reflect.Struct:
		return "must be a section; " + listFields(v.Type())
	case v.Kind() == reflect.Map && reflect.ValueOf(tree).Kind() != reflect.Map:
		return "must be a section, such as {name: value}"
	default:
		return remedyOf(decodeJSON(tree, v))
	}
	return ""
}

func remedyOf(err error) string {
	if explained, ok := errors.AsType[*option.Error](err); ok {
		return explained.Remedy
	} else if err != nil {
		return strings.TrimPrefix(err.Error(), "json: ")
	}
	return ""
}

var booleans = map[string]bool{"true": true, "yes": true, "on": true, "false": false, "no": false, "off": false}

// decimal limits the exponent, because package big would expand it.
var decimal = regexp.MustCompile(`^[-+]?(\d+\.?\d*|\.\d+)([eE][-+]?\d{1,3})?$`)

// setInteger sets v to a decimal number times a unit, and reports false unless that is a whole number that fits.
func setInteger(text string, unit int64, v reflect.Value) bool {
	if !decimal.MatchString(text) {
		return false
	}
	exact, ok := new(big.Rat).SetString(text)
	if !ok || !exact.Mul(exact, big.NewRat(unit, 1)).IsInt() {
		return false
	}
	switch n := exact.Num(); {
	case v.CanInt() && n.IsInt64() && !v.OverflowInt(n.Int64()):
		v.SetInt(n.Int64())
	case v.CanUint() && n.IsUint64() && !v.OverflowUint(n.Uint64()):
		v.SetUint(n.Uint64())
	default:
		return false
	}
	return true
}

// isSize reports whether the field at a path is a number of bytes.
func isSize(path string) bool {
	name := option.Fold(path)
	return strings.HasSuffix(name, "bytes") || strings.HasSuffix(name, "compressabove")
}

// lacksSizeUnit reports whether a limit of the local tier is a plain number, and so small that it probably means megabytes.
func lacksSizeUnit(path, text string) bool {
	n, err := strconv.ParseFloat(text, 64)
	return err == nil && n > 0 && n <= 64<<10 && strings.HasSuffix(option.Fold(path), "localbytes")
}

var sizeUnits = map[string]int64{"": 1, "b": 1, "kb": 1e3, "mb": 1e6, "gb": 1e9, "tb": 1e12, "kib": 1 << 10, "mib": 1 << 20, "gib": 1 << 30, "tib": 1 << 40, "ki": 1 << 10, "mi": 1 << 20, "gi": 1 << 30, "ti": 1 << 40}

func setSize(text string, v reflect.Value) (remedy string) {
	text = strings.ToLower(text)
	number := strings.TrimRight(text, "kmgtib")
	if unit, ok := sizeUnits[text[len(number):]]; !ok || !setInteger(strings.TrimSpace(number), unit, v) {
		return "must be a whole number of bytes, such as 4096, 500KB or 64MiB"
	}
	return ""
}

const durationForms = "must be a duration with a unit, such as 250ms, 90s, 1h30m or 7d"

// setDuration is time.ParseDuration with a leading number of days, which have 24 hours each.
func setDuration(text string, v reflect.Value) (remedy string) {
	var total time.Duration
	days, rest, hasDays := strings.Cut(text, "d")
	if !hasDays {
		rest = text
	} else if !setInteger(days, int64(24*time.Hour), reflect.ValueOf(&total).Elem()) || strings.ContainsAny(text, "+-") {
		return durationForms
	}
	if !hasDays || rest != "" {
		d, err := time.ParseDuration(rest)
		total += d
		overflowed := hasDays && total < 0
		if err != nil || overflowed {
			return durationForms
		}
	}
	v.SetInt(int64(total))
	return ""
}

func setPrefix(text string, v reflect.Value) (remedy string) {
	var prefix netip.Prefix
	if addr, err := netip.ParseAddr(text); err == nil {
		prefix = netip.PrefixFrom(addr, addr.BitLen())
	} else if prefix.UnmarshalText([]byte(text)) != nil {
		return "must be an IP address or a network, such as 10.0.0.1 or 10.0.0.0/8"
	}
	v.Set(reflect.ValueOf(prefix))
	return ""
}
