package tables

import "context"

// loan lets a load, which runs in another goroutine, use a caller's own arguments, and the handles in its context. The caller may
// close or change them once its call has returned, so it ends the loan first.
type loan struct {
	idle     chan struct{} // holds a token while no load uses the arguments, until the loan has ended
	recalled context.Context
	recall   context.CancelFunc
}

func newLoan() *loan {
	l := &loan{idle: make(chan struct{}, 1)}
	l.recalled, l.recall = context.WithCancel(context.Background())
	l.idle <- struct{}{}
	return l
}

// use calls f unless the loan has ended, and cancels its context when that happens.
func (l *loan) use(ctx context.Context, f func(context.Context)) {
	select {
	case <-l.idle:
	default:
		return
	}
	defer func() { l.idle <- struct{}{} }()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(l.recalled, cancel)
	defer stop()
	f(ctx)
}

// end waits until no load uses the arguments.
func (l *loan) end() {
	l.recall()
	<-l.idle
}
