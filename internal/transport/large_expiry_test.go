package transport

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

func TestLarge_ExpiredKeysMakeRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l large
		for i := range mostLarge {
			l.add(strconv.Itoa(i))
		}
		time.Sleep(largeFor + 1)
		if l.add("new"); !l.has("new") {
			t.Error("the key was not recorded")
		}
	})
}
