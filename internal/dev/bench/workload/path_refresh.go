package main

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/viccon/sturdyc"

	"github.com/go-nearside/nearside/cache"
)

// The hot key is read continuously, and refreshed after half of its TTL.
const (
	hotTTL     = 400 * time.Millisecond
	hotRefresh = hotTTL / 2
	hotLoad    = 40 * time.Millisecond
	hotClients = 4
	hotCallers = 8 // of each client
)

// refreshAhead has several clients read a hot key while it is refreshed. It measures the longest wait
// relative to the load time. The extra figure is the loads per refresh, ideally one.
func refreshAhead(j job, open func(load func()) (get func() error, close func(), err error)) (m result, err error) {
	var mu sync.Mutex
	var loads []time.Time // guarded by mu
	load := func() {
		mu.Lock()
		loads = append(loads, time.Now())
		mu.Unlock()
		time.Sleep(hotLoad)
	}
	var gets []func() error
	for range hotClients {
		get, closing, err := open(load)
		if err != nil {
			return m, err
		}
		defer closing()
		if err := get(); err != nil {
			return m, err
		}
		gets = append(gets, get)
	}
	mu.Lock()
	loads = nil // ignore the initial loads
	mu.Unlock()
	var longest, next atomic.Int64
	end := time.Now().Add(max(2*hotTTL, time.Duration(j.seconds*float64(time.Second))))
	err = parallel(hotClients*hotCallers, func() error {
		get := gets[next.Add(1)%hotClients]
		for time.Now().Before(end) {
			asked := time.Now()
			if err := get(); err != nil {
				return err
			}
			took := int64(time.Since(asked))
			for most := longest.Load(); took > most && !longest.CompareAndSwap(most, took); most = longest.Load() {
			}
			time.Sleep(time.Millisecond)
		}
		return nil
	})
	mu.Lock()
	defer mu.Unlock()
	times := 0
	var first time.Time
	for _, at := range loads {
		if at.Sub(first) > hotRefresh/2 {
			times, first = times+1, at
		}
	}
	m.value, m.extra = float64(longest.Load())/float64(hotLoad), float64(len(loads))/float64(times)
	return m, err
}

func nearRefresh(j job) (result, error) {
	return refreshAhead(j, func(load func()) (func() error, func(), error) {
		policy := cache.Policy{TTL: hotTTL, RefreshAfter: 0.5}
		n, err := openCache(j, func(i int) int { load(); return i }, 0, policy)
		if err != nil {
			return nil, nil, err
		}
		return func() error { _, err := n.rows.Get(context.Background(), nthKey(1)); return err }, n.close, nil
	})
}

func sturdycRefresh(j job) (result, error) {
	return refreshAhead(j, func(load func()) (func() error, func(), error) {
		c := sturdyc.New[int](1000, 10, hotTTL, 10, sturdyc.WithEarlyRefreshes(hotRefresh, hotRefresh, hotTTL, time.Second))
		get := func() error {
			_, err := c.GetOrFetch(context.Background(), nthKey(1), func(context.Context) (int, error) { load(); return 1, nil })
			return err
		}
		return get, func() {}, nil
	})
}
