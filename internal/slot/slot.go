// Package slot computes Redis Cluster hash slots.
package slot

import (
	"strconv"
	"strings"
	"sync"
)

// Count is the number of slots in a cluster.
const Count = 16384

// Of returns the slot of a key: the CRC16 (XMODEM) of its hash tag, or of the whole key if it has none.
// See https://redis.io/docs/latest/operate/oss_and_stack/reference/cluster-spec/.
func Of(key string) int {
	if _, rest, ok := strings.Cut(key, "{"); ok {
		if tag, _, ok := strings.Cut(rest, "}"); ok && tag != "" {
			key = tag
		}
	}
	var crc uint16
	for i := range len(key) {
		crc = crc<<8 ^ table[byte(crc>>8)^key[i]]
	}
	return int(crc) % Count
}

// table holds the CRC of each byte.
var table = func() (t [256]uint16) {
	for i := range t {
		crc := uint16(i) << 8
		for range 8 {
			carry := crc >> 15
			crc = crc<<1 ^ carry*0x1021
		}
		t[i] = crc
	}
	return t
}()

// Tag returns a short hash tag for a slot, so that a key containing "{" + Tag(slot) + "}" is stored there.
func Tag(slot int) string { return tags()[slot] }

// tags returns a slice, because an array would be copied on each call.
var tags = sync.OnceValue(func() []string {
	tags := make([]string, Count)
	for n, found := 0, 0; found < Count; n++ {
		tag := strconv.Itoa(n)
		if at := Of(tag); tags[at] == "" {
			tags[at] = tag
			found++
		}
	}
	return tags
})
