package codec

import (
	"bytes"
	"cmp"
	"encoding/json"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// JSON has no place for the location of a time or the type of a number, and it changes a json.RawMessage that is nil or has spaces. Notes
// record those. They follow the JSON as whitespace, with two bits in each character, so every decoder of JSON can read the value.
//
// A note is the length of its label, the label, and the hash of a path in two bytes. The length 0 repeats the previous label. It applies
// to every value at that path which it fits, so it survives a change of the type's other fields.
type note struct {
	label string // one of the bytes below, and for a time its zone; see zoneLabel
	path  pathHash
}

const (
	labelFloats    = "d" // all numbers in interfaces are float64; it has no path
	labelFixedZone = "f"
	labelNil       = "n"
	labelSpaced    = "s"
	labelLocation  = "z"
	labelFloat     = "~" // one float64 among other numbers, with its text and its position in place of the path

	noteDigits = " \t\n\r"

	maxFloats     = 64 // each has a note of its own
	maxNotes      = 2 * maxFloats
	maxLabelBytes = 255
)

type notes []note

// takeNotes returns the notes for a value, in a fixed order. It fails if the value refers to itself.
func takeNotes(v reflect.Value) (all notes, err error) {
	var floats []note
	otherNumbers := false
	add := func(n note) {
		if len(n.label) <= maxLabelBytes && !slices.Contains(all, n) {
			all = append(all, n)
		}
	}
	w := walker{tagKey: "json"}
	w.visit = func(leaf reflect.Value, at place) (changed bool) {
		switch {
		case leaf.Kind() == reflect.Interface:
			f, isFloat := leaf.Interface().(float64)
			if isFloat && len(floats) < maxFloats {
				floats = append(floats, note{floatLabel(f), at.position})
			}
			otherNumbers = otherNumbers || !isFloat && isNumber(leaf.Elem())
		case isNumber(leaf):
			otherNumbers = true
		case leaf.Kind() == reflect.Struct:
			if label := zoneLabel(timeOf(leaf)); label != "" {
				add(note{label, at.path})
			}
		case leaf.Kind() != reflect.Slice || !describe(leaf.Type()).custom:
		case leaf.IsNil():
			add(note{labelNil, at.path})
		case bytes.ContainsAny(leaf.Bytes(), " <>&") && bytes.Equal(spaced(leaf.Bytes()), leaf.Bytes()):
			add(note{labelSpaced, at.path})
		}
		return false
	}
	w.walk(v, place{})

	switch {
	case len(floats) == 0:
	case !otherNumbers:
		add(note{label: labelFloats})
	case len(floats) < maxFloats:
		all = append(all, floats...)
	}
	slices.SortFunc(all, func(a, b note) int { return cmp.Or(cmp.Compare(a.label, b.label), cmp.Compare(a.path, b.path)) })
	return all[:min(len(all), maxNotes)], w.err
}

func floatLabel(f float64) string { return labelFloat + strconv.FormatFloat(f, 'g', -1, 64) }

func (all notes) floats() bool { return slices.Contains(all, note{label: labelFloats}) }

// apply restores what the notes describe in a decoded value.
func (all notes) apply(v reflect.Value) {
	if len(all) == 0 || len(all) == 1 && all.floats() {
		return
	}
	w := walker{tagKey: "json"}
	w.visit = func(leaf reflect.Value, at place) (changed bool) {
		if leaf.Kind() == reflect.Interface {
			at.path = at.position
		}
		return leaf.CanSet() && slices.ContainsFunc(all, func(n note) bool { return n.path == at.path && n.applyTo(leaf) })
	}
	w.walk(v, place{})
}

// applyTo changes a value, unless the note does not fit it.
func (n note) applyTo(leaf reflect.Value) (applied bool) {
	switch leaf.Kind() {
	case reflect.Interface:
		number, _ := leaf.Interface().(json.Number)
		f, err := number.Float64()
		fits := err == nil && n.label == floatLabel(f)
		if fits {
			leaf.Set(reflect.ValueOf(f))
		}
		return fits
	case reflect.Struct:
		t, fits := inZone(timeOf(leaf), n.label)
		if fits {
			*timeAt(leaf) = t
		}
		return fits
	case reflect.Slice:
		switch {
		case n.label == labelNil && string(leaf.Bytes()) == "null":
			leaf.SetZero()
			return true
		case n.label == labelSpaced && json.Valid(leaf.Bytes()):
			leaf.SetBytes(spaced(leaf.Bytes()))
			return true
		}
	}
	return false
}

var asInDatabase = strings.NewReplacer(",\n", ", ", "\n", "", `\\`, `\\`, `\u003c`, "<", `\u003e`, ">", `\u0026`, "&")

// spaced returns JSON as PostgreSQL and MySQL write it, or nil if it is invalid. Encoding a json.RawMessage removes those spaces, and
// escapes the characters of HTML.
func spaced(raw []byte) []byte {
	var lines bytes.Buffer
	if err := json.Indent(&lines, raw, "", ""); err != nil {
		return nil
	}
	return []byte(asInDatabase.Replace(lines.String()))
}

func (all notes) append(dst []byte) []byte {
	var raw []byte
	for i, n := range all {
		if i > 0 && n.label == all[i-1].label {
			n.label = ""
		}
		raw = append(raw, byte(len(n.label)))
		raw = append(raw, n.label...)
		raw = append(raw, byte(n.path>>8), byte(n.path))
	}
	for _, b := range raw {
		dst = append(dst, noteDigits[b>>6], noteDigits[b>>4&3], noteDigits[b>>2&3], noteDigits[b&3])
	}
	return dst
}

// cutNotes splits an encoding into its JSON and its notes.
func cutNotes(data []byte) (text []byte, all notes) {
	text = bytes.TrimRight(data, noteDigits)
	digits := data[len(text):]
	decoded := make([]byte, 0, 64) // on the stack
	for ; len(digits) >= 4; digits = digits[4:] {
		b := 0
		for _, digit := range digits[:4] {
			b = b<<2 | strings.IndexByte(noteDigits, digit)
		}
		decoded = append(decoded, byte(b))
	}

	var label string
	for raw := string(decoded); raw != "" && len(raw) >= int(raw[0])+3; {
		end := 1 + int(raw[0])
		label = cmp.Or(raw[1:end], label)
		all = append(all, note{label, pathHash(raw[end])<<8 | pathHash(raw[end+1])})
		raw = raw[end+2:]
	}
	return text, all
}
