package codec

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"reflect"
	"slices"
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
	labelFloat     = "~" // one float64 among other numbers, followed by its position; it has no path

	noteDigits = " \t\n\r"

	maxLabelBytes = 255
)

type notes []note

// takeNotes returns the notes for a value, in a fixed order. It fails if the value refers to itself.
func takeNotes(v reflect.Value) (all notes, err error) {
	var floats []positionHash
	otherNumbers := false
	taken := map[note]bool{}
	add := func(n note) {
		if len(n.label) <= maxLabelBytes && !taken[n] {
			taken[n] = true
			all = append(all, n)
		}
	}
	w := walker{tagKey: "json"}
	w.visit = func(leaf reflect.Value, at place) (changed bool) {
		switch {
		case leaf.Kind() == reflect.Interface:
			_, isFloat := leaf.Interface().(float64)
			if isFloat {
				floats = append(floats, at.position)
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
	default:
		for _, position := range floats {
			add(floatNote(position))
		}
	}
	slices.SortFunc(all, func(a, b note) int { return cmp.Or(cmp.Compare(a.label, b.label), cmp.Compare(a.path, b.path)) })
	return all, w.err
}

func floatNote(position positionHash) note {
	return note{label: string(binary.BigEndian.AppendUint64([]byte(labelFloat), uint64(position)))}
}

func (all notes) floats() bool { return slices.Contains(all, note{label: labelFloats}) }

// apply restores what the notes describe in a decoded value.
func (all notes) apply(v reflect.Value) {
	if len(all) == 0 || len(all) == 1 && all.floats() {
		return
	}
	// The notes of floats have the last label, and are sorted.
	first, _ := slices.BinarySearchFunc(all, labelFloat, compareLabel)
	byPath, floats := all[:first], all[first:]

	w := walker{tagKey: "json"}
	w.visit = func(leaf reflect.Value, at place) (changed bool) {
		if !leaf.CanSet() {
			return false
		}
		if leaf.Kind() == reflect.Interface {
			_, noted := slices.BinarySearchFunc(floats, floatNote(at.position).label, compareLabel)
			return noted && restoreFloat(leaf)
		}
		return slices.ContainsFunc(byPath, func(n note) bool { return n.path == at.path && n.applyTo(leaf) })
	}
	w.walk(v, place{})
}

func compareLabel(n note, label string) int { return cmp.Compare(n.label, label) }

// restoreFloat replaces the json.Number in an interface with a float64.
func restoreFloat(holder reflect.Value) (restored bool) {
	number, _ := holder.Interface().(json.Number)
	f, err := number.Float64()
	if err != nil {
		return false
	}
	holder.Set(reflect.ValueOf(f))
	return true
}

// applyTo changes a value, unless the note does not fit it.
func (n note) applyTo(leaf reflect.Value) (applied bool) {
	switch leaf.Kind() {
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
