package transport

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

func TestLarge_ExpiredKeysMakeRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l largeKeys
		for i := range maxLargeKeys {
			l.add(strconv.Itoa(i))
		}
		time.Sleep(largeTTL + 1)
		if l.add("new"); !l.has("new") {
			t.Error("the key was not recorded")
		}
	})
}
