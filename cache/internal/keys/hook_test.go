package keys

import (
	"errors"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/cespare/xxhash/v2"
)

// A hook may return its own buffer, which the encoder must not modify.
func TestHook_MayReturnItsOwnBuffer(t *testing.T) {
	own := map[int][]byte{}
	for key, text := range map[int]string{1: "one", 2: "another"} {
		own[key] = append(make([]byte, 0, 128), text...) // spare capacity exposes an append
	}
	k, err := New("ns", "name", func(_ []byte, key int) ([]byte, error) { return own[key], nil })
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		for key, text := range map[int]string{1: "one", 2: "another"} {
			if h, ok := k.Hash(key); h != k.mix(xxhash.Sum64String(text)) || !ok {
				t.Errorf("%d has the hash %x, %v", key, h, ok)
			}
			if physical, _, err := k.Physical(key); physical != "ns:c:name:"+text || err != nil {
				t.Errorf("%d gives %q, %v", key, physical, err)
			}
			keyEncodes(t, keyUpper("xxxxxxxx"), "XXXXXXXX") // reuses the buffers
		}
	}
	if string(own[1]) != "one" || string(own[2]) != "another" {
		t.Errorf("the hook's bytes became %v", own)
	}
}

func TestHook_IsCalledForEveryKey(t *testing.T) {
	hook := func(dst []byte, key int) ([]byte, error) {
		if key < 0 {
			return dst, errKeyBroken
		}
		return strconv.AppendInt(append(dst, "id-"...), int64(key), 16), nil
	}
	k, err := New("ns", "name", hook)
	if err != nil {
		t.Fatal(err)
	}
	if physical, _, err := k.Physical(255); physical != "ns:c:name:id-ff" || err != nil {
		t.Errorf("got %q, %v", physical, err)
	}
	if h, ok := k.Hash(255); h != k.mix(xxhash.Sum64String("id-ff")) || !ok {
		t.Errorf("got the hash %x, %v", h, ok)
	}
	if _, _, err := k.Physical(-1); !errors.Is(err, ErrBadKey) || !errors.Is(err, errKeyBroken) {
		t.Errorf("got %v", err)
	}
	if _, ok := k.Hash(-1); ok {
		t.Error("a key that its hook refuses has a hash")
	}
}

// The hash selects the generation of a key, also for keys in messages, so it must depend only on the encoding.
func TestHash_DependsOnlyOnNameAndKey(t *testing.T) {
	hash := func(k *Encoder[int]) uint64 { h, _ := k.Hash(42); return h }
	one := hash(keysOf[int](t, "ns", "user"))
	if again := hash(keysOf[int](t, "ns", "user")); again != one {
		t.Errorf("two caches of one name have the hashes %x and %x", one, again)
	}
	if h, _ := keysOf[string](t, "ns", "user").Hash("42"); h != one {
		t.Errorf("one physical key has the hashes %x and %x", one, h)
	}
	for _, other := range []*Encoder[int]{keysOf[int](t, "ns", "users"), keysOf[int](t, "n", "user")} {
		if hash(other) == one {
			t.Errorf("%s has the hash of another name", other.Prefix)
		}
	}
	slots := map[uint64]bool{}
	k := keysOf[int](t, "ns", "user")
	for key := range 4096 {
		h, _ := k.Hash(key)
		slots[h>>40&(1<<18-1)] = true // as local.Generations finds them
	}
	if len(slots) < 4000 { // 4064 are expected
		t.Errorf("4096 keys use %d generations", len(slots))
	}
}

// Encoding buffers are pooled. Each call pauses halfway until the others have started.
func TestHash_ConcurrentCallsUseSeparateBuffers(t *testing.T) {
	k, err := New("ns", "name", func(dst []byte, key string) ([]byte, error) {
		dst = append(dst, key[:len(key)/2]...)
		runtime.Gosched()
		return append(dst, key[len(key)/2:]...), nil
	})
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	for g := range 8 {
		wg.Go(func() {
			for i := range 500 {
				key := strings.Repeat(string(rune('a'+g)), 1+i%200)
				want := k.mix(xxhash.Sum64String(key))
				if got, ok := k.Hash(key); got != want || !ok {
					t.Errorf("%q: the hash is %x, %v; want %x", key, got, ok, want)
					return
				}
				if physical, _, err := k.Physical(key); physical != "ns:c:name:"+key || err != nil {
					t.Errorf("%q: the physical key is %q, %v", key, physical, err)
					return
				}
			}
		})
	}
	wg.Wait()
}
