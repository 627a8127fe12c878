package main

import (
	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// shareTokens checks that two releases see each other's changes of an authoritative cache. The first creates its epoch.
func (f *fleet) shareTokens(first, second string) {
	t := f.t
	both := []*process{f.run(first, "tokens"), f.run(second, "tokens")}
	call := func(p *process, command, want string) {
		t.Helper()
		if got, err := p.call("%s", command); got != want || err != nil {
			t.Fatalf("%s: %s = %q, %v; want %q", p.release, command, got, err, want)
		}
	}
	expect := func(key, want string) {
		t.Helper()
		for _, p := range both {
			redistest.Eventually(t, p.release+" reads "+want, func() bool {
				got, _ := p.call("get %s", key)
				return got == want
			})
		}
	}

	missing := cache.ErrNotCached.Error()
	for i, p := range both {
		other := both[1-i]
		call(p, "set k v1", "v1")
		expect("k", "v1")
		call(other, "set k v2", "v2")
		expect("k", "v2")
		call(p, "take k", "v2")
		expect("k", missing)
		call(other, "set k v3", "v3")
		expect("k", "v3")
		call(p, "invalidate k", "")
		expect("k", missing)

		call(other, "set earlier v4", "v4")
		call(p, "clear", "")
		call(other, "set later v5", "v5")
		expect("earlier", missing)
		expect("later", "v5")
	}
	for _, p := range both {
		p.in.Close()
		if err := p.cmd.Wait(); err != nil || p.log.Len() > 0 {
			t.Errorf("%s: %v, and it logged %s", p.release, err, p.log)
		}
	}
}
