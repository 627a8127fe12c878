package main

import (
	"fmt"
	"runtime"
)

const million = 1_000_000

// heap returns the live heap size.
func heap() float64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // the second cycle empties sync.Pools
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc)
}

// perEntry measures a cache's heap per entry, including its tables. fill returns the cache, to keep it alive,
// and its number of entries.
func perEntry(count int, fill func() (c any, held int, err error)) (m result, err error) {
	before := heap()
	c, held, err := fill()
	if err != nil {
		return m, err
	}
	after := heap()
	runtime.KeepAlive(c)
	if held < count*99/100 {
		return m, fmt.Errorf("it holds only %d of %d", held, count)
	}
	return result{value: (after - before) / float64(held)}, nil
}

// nearMemory fills a tier whose limit is a multiple of the entries.
func nearMemory(room int) func(job) (result, error) {
	return func(j job) (result, error) {
		count := j.keys(million)
		policy := longLived(count)
		policy.LocalEntries = int64(room * count)
		return perEntry(count, func() (any, int, error) {
			n, err := openCache(j, smallOf, 0, policy)
			if err == nil {
				err = n.fill(count)
			}
			if err != nil {
				return nil, 0, err
			}
			held, err := n.local(count)
			return n, held, err
		})
	}
}

func ristrettoMemory(j job) (result, error) {
	count := j.keys(million)
	return perEntry(count, func() (any, int, error) {
		c, err := newRistretto[small](count)
		if err != nil {
			return nil, 0, err
		}
		err = fillRistretto(c, count, smallOf)
		return c, held(count, c.Get), err
	})
}

func otterMemory(j job) (result, error) {
	count := j.keys(million)
	return perEntry(count, func() (any, int, error) {
		c, err := newOtter(count, smallOf)
		return c, held(count, c.GetIfPresent), err
	})
}

// held counts the keys that a cache contains.
func held(count int, get func(string) (small, bool)) (n int) {
	for i := range count {
		if v, ok := get(nthKey(i)); ok && v == smallOf(i) {
			n++
		}
	}
	return n
}
