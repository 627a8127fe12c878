package share

import "sync"

// Turns is like Calls for a function without a result, whose callers never leave early. It runs in the goroutine of one of
// them. The zero value is ready to use.
type Turns struct {
	mu sync.Mutex
	// Each channel is closed when its call has ended.
	running chan struct{} // guarded by mu; nil while there is no call
	next    chan struct{} // guarded by mu; nil unless callers wait for the running call to end
}

// Do returns after the next call that begins, which may be of another caller's f. Calls do not overlap.
func (t *Turns) Do(f func()) {
	t.mu.Lock()
	if next := t.next; next != nil {
		t.mu.Unlock()
		<-next
		return
	}

	ended := make(chan struct{})
	if running := t.running; running != nil {
		t.next = ended
		t.mu.Unlock()
		<-running
		t.mu.Lock()
		t.next = nil
	}
	t.running = ended
	t.mu.Unlock()

	defer t.end(ended)
	f()
}

func (t *Turns) end(ended chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.running = nil
	close(ended)
}
