package callstack

import "testing"

func below(frames int, f func()) {
	if frames == 0 {
		f()
		return
	}
	below(frames-1, f)
}

func TestFind_ReturnsTheEnclosingFunctionsOfItsOwnGoroutine(t *testing.T) {
	for want, enclose := range map[Enclosing]func(func()){
		{}:                       func(f func()) { f() },
		{Direct: true}:           Direct,
		{Load: true}:             Load,
		{Read: true}:             Read,
		{Read: true, Load: true}: func(f func()) { Read(func() { Load(f) }) },
	} {
		enclose(func() {
			below(300, func() {
				if got := Find(); got != want {
					t.Errorf("got %+v, want %+v", got, want)
				}
			})
			elsewhere := make(chan Enclosing)
			go func() { elsewhere <- Find() }()
			if got := <-elsewhere; got != (Enclosing{}) {
				t.Errorf("another goroutine has %+v", got)
			}
			if Idle() == (want.Direct || want.Load) || Loading() != want.Load {
				t.Errorf("inside %+v: Idle = %t, Loading = %t", want, Idle(), Loading())
			}
		})
	}
}

// The format of a stack trace is not a documented interface.
func TestGoroutine_DiffersBetweenGoroutines(t *testing.T) {
	elsewhere := make(chan uint64)
	go func() { elsewhere <- Goroutine() }()
	mine, other := Goroutine(), <-elsewhere
	if mine == 0 || other == 0 || mine == other || mine != Goroutine() {
		t.Errorf("got %d and %d", mine, other)
	}
	go below(300, func() { elsewhere <- Parent() })
	if parent := <-elsewhere; parent != mine {
		t.Errorf("the parent is %d, want %d", parent, mine)
	}
}
