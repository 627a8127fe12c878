package tables

import (
	"bytes"
	"testing"
)

// v0.7.0 computes the same key for a call with NULL, but would give its shared result too few tags.
func TestCall_WithNullHasAKeyOfItsOwn(t *testing.T) {
	keyOf := func(s selection) []byte {
		return call{arguments: &arguments{ofArguments: "text", selections: []selection{{}, s}}}.append(nil)
	}
	unset, null := keyOf(selection{everyRow: true}), keyOf(selection{keys: keys{null: true}, everyRow: true})
	if string(unset) != "0text" || bytes.Equal(null, unset) {
		t.Errorf("the key is %q without a value, and %q with NULL", unset, null)
	}
}
