// Package errlist keeps the text of an error short when it lists its input, which can have any size.
package errlist

import (
	"fmt"
	"slices"
	"strings"
)

// These bound the text of a list.
const (
	maxErrors    = 20
	maxNames     = 100 // enough for the columns of most tables
	maxNameChars = 100
)

// Join is like [errors.Join], but the text has only the first errors and the number of the others. That also holds for a
// list that is built by repeated calls. errors.Is and errors.As examine all of them.
func Join(errs ...error) error {
	isError := func(err error) bool { return err != nil }
	if !slices.ContainsFunc(errs, isError) {
		return nil
	}
	l := new(list)
	for _, err := range errs {
		if err != nil {
			l.errs = append(l.errs, err)
		}
	}
	return l
}

type list struct{ errs []error }

func (l *list) Unwrap() []error { return l.errs }

func (l *list) Error() string {
	var lines []string
	omitted := 0
	l.walk(func(err error) {
		if len(lines) < maxErrors {
			lines = append(lines, err.Error())
		} else {
			omitted++
		}
	})
	if omitted > 0 {
		lines = append(lines, fmt.Sprintf("and %d more", omitted))
	}
	return strings.Join(lines, "\n")
}

// walk visits the errors of a list and of the lists in it, in order.
func (l *list) walk(visit func(error)) {
	for _, err := range l.errs {
		if inner, ok := err.(*list); ok {
			inner.walk(visit)
		} else {
			visit(err)
		}
	}
}

// Names formats names like the verb %q, but only the start of each and of the list.
func Names(names []string) string {
	text := fmt.Sprintf("%.*q", maxNameChars, names[:min(len(names), maxNames)])
	if omitted := len(names) - maxNames; omitted > 0 {
		text += fmt.Sprintf(" and %d more", omitted)
	}
	return text
}
