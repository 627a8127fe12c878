package history

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/go-nearside/nearside/cache"
)

// churn opens one instance after another. Each starts without the server's clock or the epoch, and is closed
// during a write.
func (w *world) churn(ctx context.Context, keys []string, random *rand.Rand) {
	rdb := w.topology.client(w.check.t)
	for n := 0; ctx.Err() == nil; n++ {
		c, err := open(rdb, w.source, w.namespace, true)
		if err != nil {
			w.check.t.Error(err)
			return
		}
		in := &local{caches: c, label: fmt.Sprint("newcomer ", n), direct: rdb}
		w.check.gap(in.label, time.Now()) // its local tier is empty
		for range 20 + random.IntN(200) {
			w.get(ctx, in, keys[random.IntN(len(keys))])
			time.Sleep(time.Millisecond)
		}
		w.leave(in, w.keys[random.IntN(len(w.keys))])
	}
}

// leave closes an instance while it writes a key. After the first ErrClosed, every call must return it.
func (w *world) leave(in *local, key string) {
	ctx := context.Background()
	writing, written, closed := make(chan struct{}), make(chan struct{}), make(chan struct{})
	go func() {
		defer close(written)
		era, version := w.check.now(), 0
		_, err := in.rows.Update(ctx, key, func(ctx context.Context) (value string, err error) {
			close(writing)
			time.Sleep(10 * time.Millisecond) // so that Close begins
			value, version, err = w.commit(ctx, key)
			return value, err
		})
		if err == nil {
			w.check.confirm(era, key, version)
		}
	}()
	<-writing
	go func() {
		defer close(closed)
		_ = in.client.Close() // fails if a fault left a delete unconfirmed
	}()
	sawClosed := false
	for ended := false; !ended; time.Sleep(time.Millisecond) {
		select {
		case <-closed:
			<-written
			ended = true
		default:
		}
		if v, err := in.rows.Get(ctx, key); errors.Is(err, cache.ErrClosed) {
			sawClosed = true
		} else if sawClosed {
			w.check.t.Errorf("%s was closed, and answered %q, %v", in.label, v, err)
			return
		}
	}
}
