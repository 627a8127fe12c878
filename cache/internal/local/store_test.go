package local

import "testing"

// Readers can renew the hits of every entry faster than the sweep removes them.
func TestMakeRoom_AllEntriesHot(t *testing.T) {
	l := newTestTier(t, 100, 1000)
	defer l.Close()
	put := func(key int, cost int64) { l.Put(testHash(key), l.testEntry(testHash(key), key, key), cost) }
	for key := range 3 {
		put(key, 250)
	}
	s, visits := l.store.Load(), 0
	s.dead = func(*Entry) bool {
		if visits++; visits > 100 {
			t.Fatal("Put does not return while the entries are being read")
		}
		for key := range 3 {
			l.Get(testHash(key), key)
		}
		return false
	}
	put(3, 900)
	if l.Get(testHash(3), 3) == nil || l.Bytes() != 900 {
		t.Errorf("the tier holds %d bytes, want only the new entry", l.Bytes())
	}
}
