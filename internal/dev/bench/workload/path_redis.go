package main

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
	"golang.org/x/sync/errgroup"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// A topology runs a worker against one kind of deployment.
type topology func(callers int, open func(job) (worker, error)) func(job) (result, error)

var standalone topology = driven

// distant runs the worker through the delaying proxy, whose CPU time then counts as the worker's.
func distant(callers int, open func(job) (worker, error)) func(job) (result, error) {
	return driven(callers, func(j job) (worker, error) {
		j.addr = delayed(j.addr)
		return open(j)
	})
}

// cluster runs the worker against a new cluster of three masters.
func cluster(callers int, open func(job) (worker, error)) func(job) (result, error) {
	return func(j job) (result, error) {
		c, err := redistest.LaunchCluster()
		if err != nil {
			return result{}, err
		}
		defer c.Close()
		j.cluster = c.Addrs()
		j.addr = j.cluster[0]
		m, err := driven(callers, open)(j)
		m.redisCPU *= float64(len(j.cluster)) // measured on one node; keys are spread evenly
		return m, err
	}
}

func (j job) client() redis.UniversalClient {
	if j.cluster != nil {
		return redis.NewClusterClient(&redis.ClusterOptions{Addrs: j.cluster})
	}
	return dial(j.addr)
}

const remoteKeys = 10_000

// reads reads uniformly random keys.
func reads(j job, get func(key string) ([]byte, error)) worker {
	all := keys(j.keys(remoteKeys))
	return worker{op: func(r *rand.Rand) error {
		k := all[r.IntN(len(all))]
		b, err := get(k)
		return checkBytes(k, b, err)
	}}
}

// store writes all values directly to Redis.
func store(j job, rdb redis.UniversalClient, value func(i int) ([]byte, error)) error {
	const batch = 100
	for from := 0; from < j.keys(remoteKeys); from += batch {
		_, err := rdb.Pipelined(context.Background(), func(p redis.Pipeliner) error {
			for i := from; i < from+batch; i++ {
				b, err := value(i)
				if err != nil {
					return err
				}
				p.Set(context.Background(), nthKey(i), b, time.Hour)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func storeBytes(j job, rdb redis.UniversalClient) error {
	return store(j, rdb, func(i int) ([]byte, error) { return bytesOf(i), nil })
}

func goRedisGet(j job) (worker, error) {
	rdb := j.client()
	ctx := context.Background()
	w := reads(j, func(key string) ([]byte, error) { return rdb.Get(ctx, key).Bytes() })
	w.close = func() { rdb.Close() }
	return w, storeBytes(j, rdb)
}

func nearGet(j job) (worker, error) {
	n, err := openCache(j, bytesOf, 0, noLocal)
	if err != nil {
		return worker{}, err
	}
	ctx := context.Background()
	w := reads(j, func(key string) ([]byte, error) { return n.rows.Get(ctx, key) })
	w.count, w.close = n.trips, n.close
	return w, n.fill(j.keys(remoteKeys))
}

func autoPipelineGet(j job) (worker, error) {
	rdb := j.client()
	auto, err := rdb.(interface {
		AutoPipeline() (*redis.AutoPipeliner, error)
	}).AutoPipeline()
	if err != nil {
		return worker{}, err
	}
	ctx := context.Background()
	w := reads(j, func(key string) ([]byte, error) { return auto.Get(ctx, key).Bytes() })
	w.close = func() { rdb.Close() }
	return w, storeBytes(j, rdb)
}

func rueidisGet(j job) (worker, error) {
	rdb := j.client()
	defer rdb.Close()
	if err := storeBytes(j, rdb); err != nil {
		return worker{}, err
	}
	option := rueidis.ClientOption{InitAddress: []string{j.addr}, ForceSingleClient: j.cluster == nil}
	// rueidis is fastest here with one connection and a short flush delay.
	option.DisableCache, option.PipelineMultiplex, option.MaxFlushDelay = true, -1, 20*time.Microsecond
	client, err := rueidis.NewClient(option)
	if err != nil {
		return worker{}, err
	}
	ctx := context.Background()
	w := reads(j, func(key string) ([]byte, error) {
		return client.Do(ctx, client.B().Get().Key(key).Build()).AsBytes()
	})
	w.close = client.Close
	return w, nil
}

// parallel runs do in several goroutines and returns the first error.
func parallel(callers int, do func() error) error {
	var all errgroup.Group
	for range callers {
		all.Go(do)
	}
	return all.Wait()
}
