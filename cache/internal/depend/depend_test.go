package depend

import (
	"reflect"
	"testing"
)

var items = []Item{
	{Cache: "a", Key: "1", Digest: NoEntry},
	{Cache: "a", Key: "2", Digest: 2, ByOrigin: true, Tagged: true},
	{Cache: "b", Key: "k", Digest: 1 << 63, Tagged: true, Tags: []uint64{7}},
}

const stored = "\x01" +
	"\x01a\x02" + "\x011\x00\x00\x00\x00\x00\x00\x00\x01\x00" + "\x012\x00\x00\x00\x00\x00\x00\x00\x02\x03" +
	"\x01b\x01" + "\x01k\x80\x00\x00\x00\x00\x00\x00\x00\x05\x00\x00\x00\x00\x00\x00\x00\x07"

func decodeAll(list string) (all []Item, err error) {
	err = Decode(list, func(it Item, _ int) { all = append(all, it) })
	return all, err
}

func TestEncode_HasAStableForm(t *testing.T) {
	if got := Encode(len(items), func(i int) *Item { return &items[i] }); got != stored {
		t.Errorf("Encode = %q", got)
	}
	if got, err := decodeAll(stored); !reflect.DeepEqual(got, items) || err != nil {
		t.Errorf("Decode = %+v, %v", got, err)
	}
}

// The hash of no bytes is given in the specification of XXH64.
func TestDigest_IsStableAndDistinguishesEntries(t *testing.T) {
	if got := Digest(0, nil, ""); got != 0xef46db3751d8e999 {
		t.Errorf("the digest of an empty payload is %#x", got)
	}
	seen := map[uint64]bool{0: true, NoEntry: true}
	for i, digest := range []uint64{
		Digest(0, nil, ""), Digest(NotFound, nil, ""), Digest(NilBytes, nil, ""), Digest(0, []byte("\x01"), ""), Digest(0, nil, "\x01"), Digest(0, nil, stored),
	} {
		if seen[digest] {
			t.Errorf("digest %d is not distinct", i)
		}
		seen[digest] = true
	}
}

func FuzzDecode(f *testing.F) {
	for n := range len(stored) + 1 {
		f.Add(stored[:n])
	}
	f.Add("\x01\x01a\xff\xff\xff\xff\xff\xff\xff\xff\x7f")
	f.Fuzz(func(t *testing.T, list string) {
		all, err := decodeAll(list)
		if err != nil {
			return
		}
		if again, err := decodeAll(Encode(len(all), func(i int) *Item { return &all[i] })); !reflect.DeepEqual(again, all) || err != nil {
			t.Errorf("%+v became %+v, %v", all, again, err)
		}
	})
}
