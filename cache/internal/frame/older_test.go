package frame

import "testing"

func TestParseShort_RecognizesTheFirstRelease(t *testing.T) {
	parse := func(f Frame) Frame {
		f.Short = true
		got, err := parsed(f.Text())
		equal(t, "the error", err, nil)
		return got
	}
	var withID Shape // that release has the fill id in the place of the second half
	withID[len(withID)-1] = 7

	value, lease := parse(Frame{Kind: KindValue, Shape: withID}), parse(Frame{Kind: KindLease, Shape: withID, Lease: Token{15: 9}})
	equal(t, "both are original", value.Original && lease.Original, true)
	equal(t, "their ids", [2]uint64{value.Fill, lease.Fill}, [2]uint64{7, 9})
	equal(t, "the shape", value.Shape, Shape{})
	for _, later := range []Frame{{Fill: 1}, {Version: 1}, {Epoch: 1}} {
		later.Kind = KindValue
		equal(t, "a later short header is original", parse(later).Original, false)
	}
}
