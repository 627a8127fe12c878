package main

import (
	"container/list"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/maypok86/otter/v2"
)

const maxAccesses = 400_000

// hitRatios replays each TRACE:CAPACITY with one caller and prints the share answered from memory.
func hitRatios(addr string, specs []string) {
	fmt.Println("| trace | capacity | LRU | otter | nearside | Redis reads, nearside / best |\n|---|---|---|---|---|---|")
	for _, spec := range specs {
		name, size, _ := strings.Cut(spec, ":")
		ids, capacity := readTrace(name), must(strconv.Atoi(size))
		p, c := nearside(addr, capacity, 0)
		for _, id := range ids {
			p.get(id)
		}
		n := float64(len(ids))
		lru, ott, near := lruHits(ids, capacity)/n, otterHits(ids, capacity)/n, float64(c.Stats().LocalHits)/n
		fmt.Printf("| %s | %d | %.3f | %.3f | %.3f | %.2f |\n", filepath.Base(name), capacity, lru, ott, near, (1-near)/(1-max(lru, ott)))
	}
}

// readTrace reads big-endian 32-bit ids from an xz file, or generates one of the traces that
// docs/benchmarks.md describes.
func readTrace(name string) (ids []int64) {
	r := rand.New(rand.NewPCG(1, 2))
	switch name {
	case "zipf":
		for range maxAccesses {
			ids = append(ids, scenario{}.pick(r))
		}
	case "recent":
		for i := range int64(maxAccesses) {
			ids = append(ids, max(0, i/10-int64(r.ExpFloat64()*300)))
		}
	case "loop":
		for i := range int64(maxAccesses) {
			ids = append(ids, i%7000)
		}
	case "scan":
		for i := range int64(maxAccesses) {
			if i/10_000%2 == 0 {
				ids = append(ids, scenario{}.pick(r))
			} else {
				ids = append(ids, rowCount+i)
			}
		}
	case "shift":
		for i := range int64(maxAccesses) {
			ids = append(ids, scenario{}.pick(r)+i/50_000*rowCount)
		}
	default:
		for raw := must(exec.Command("xz", "-dc", name).Output()); len(raw) >= 4 && len(ids) < maxAccesses; raw = raw[4:] {
			ids = append(ids, int64(binary.BigEndian.Uint32(raw)))
		}
	}
	return ids
}

func lruHits(ids []int64, capacity int) (hits float64) {
	order, at := list.New(), map[int64]*list.Element{}
	for _, id := range ids {
		if e, ok := at[id]; ok {
			hits++
			order.MoveToFront(e)
			continue
		}
		at[id] = order.PushFront(id)
		if order.Len() > capacity {
			delete(at, order.Remove(order.Back()).(int64))
		}
	}
	return hits
}

func otterHits(ids []int64, capacity int) (hits float64) {
	c := otter.Must(&otter.Options[int64, bool]{MaximumSize: capacity, Executor: func(f func()) { f() }})
	for _, id := range ids {
		if _, ok := c.GetIfPresent(id); ok {
			hits++
		} else {
			c.Set(id, true)
		}
	}
	return hits
}
