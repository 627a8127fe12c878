package store

import (
	"slices"
	"testing"
)

func TestExtent_IncludesTheNarrowerOnes(t *testing.T) {
	for _, ascending := range [][]Extent{
		{{}, UpToTime(1), UpToTime(5), {Kind: Everything}},
		{{}, UpToNumber(1), UpToNumber(5), {Kind: Everything}},
	} {
		for i, a := range ascending {
			for j, b := range ascending {
				if a.Includes(b) != (i >= j) {
					t.Errorf("%v includes %v: %t", a, b, a.Includes(b))
				}
			}
		}
	}
	equal(t, "the number of a time", UpToTime(5).Number(), 0)
	equal(t, "the time of a number", UpToNumber(5).Time(), 0)
}

// Other releases send and read these numbers.
func TestExtent_KeepsItsCodesInMessages(t *testing.T) {
	id := idPrefix + string(AppendID(nil, 7))
	for name, test := range map[string]struct {
		keys   []string
		detail uint64
		want   Removal
	}{
		"Bus.Publish":        {[]string{"k"}, 0, Removal{}},
		"nothing":            {[]string{"k", blankID}, 2, Removal{}},
		"nothing in any key": {nil, 2, Removal{}},
		"only a token":       {[]string{"k", id}, 2, Removal{ID: 7}},
		"a time":             {[]string{"k"}, 9, Removal{Extent: UpToTime(9)}},
		"a time and an id":   {[]string{"k", id}, 9, Removal{Extent: UpToTime(9), ID: 7}},
		"an epoch":           {nil, 9, Removal{Extent: UpToNumber(9)}},
		"an impossible time": {[]string{"k"}, 1<<53 + 1, Removal{}},
	} {
		keys, got := ParseRemoval(test.keys, test.detail)
		equal(t, name, got, test.want)
		equal(t, name+": the id is among the keys", slices.Contains(keys, id), false)
	}

	const zeros = "\x00\x00\x00\x00\x00\x00\x00"
	repairs := ParseRepairs([]string{zeros + "\x09k", zeros + "\x09", zeros})
	if want := []Repair{{"k", UpToTime(9)}, {"", UpToNumber(9)}}; !slices.Equal(repairs, want) {
		t.Errorf("the repairs are %v, want %v", repairs, want)
	}
}
