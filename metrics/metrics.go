package metrics

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/group"
	"github.com/go-nearside/nearside/internal/telemetry"
	"github.com/go-nearside/nearside/internal/transport"
)

// Providers selects the OpenTelemetry providers. A nil field selects the global provider.
type Providers = telemetry.Providers

// Pool reports a Redis client's connection pool under a name, such as "main", until stop is called.
// stop takes at most a second. A separate pipeline pool is reported with the suffix "-pipelines".
func Pool(rdb redis.UniversalClient, name string, p Providers) (stop func() error, err error) {
	if err := transport.Validate(rdb); err != nil {
		return nil, fmt.Errorf("metrics: %w", err)
	}
	topology := transport.TopologyOf(rdb)
	size := 0
	if topology.SingleAddress {
		size = transport.SingleOf(topology).Options().PoolSize
	} else if topology.Clustered {
		size = transport.ClusterOf(topology).Options().PoolSize // of each node
	}
	scope := telemetry.Open(p, "github.com/go-nearside/nearside/metrics")
	names := []string{telemetry.PoolCount, telemetry.PoolMax, telemetry.PoolTimeouts, telemetry.PoolTaken, telemetry.PoolStale}
	stats := rdb.PoolStats
	var reads group.Group
	if topology.Clustered {
		stats = inBackground(&reads, stats)
	}
	unobserve, err := scope.Observe(names, func(r *telemetry.Reading) {
		s := stats()
		if s == nil {
			return
		}
		r.Int(telemetry.PoolMax, int64(size), telemetry.PoolName, name)
		report(r, name, s)
		if s.PipelineStats != nil {
			report(r, name+"-pipelines", (*redis.PoolStats)(s.PipelineStats))
		}
	})
	if err != nil {
		return nil, fmt.Errorf("metrics: %w", err)
	}
	return func() error {
		err := unobserve()
		if reads.Close(time.Second) > 0 {
			err = errors.Join(err, errors.New("metrics: the Redis client is still discovering its cluster"))
		}
		return err
	}, nil
}

func report(r *telemetry.Reading, name string, s *redis.PoolStats) {
	r.Int(telemetry.PoolCount, int64(s.IdleConns), telemetry.PoolName, name, telemetry.PoolState, "idle")
	r.Int(telemetry.PoolCount, int64(s.TotalConns)-int64(s.IdleConns), telemetry.PoolName, name, telemetry.PoolState, "used")
	r.Int(telemetry.PoolTaken, int64(s.Hits), telemetry.PoolName, name, telemetry.Outcome, "free")
	r.Int(telemetry.PoolTaken, int64(s.Misses), telemetry.PoolName, name, telemetry.Outcome, "new")
	r.Int(telemetry.PoolTimeouts, int64(s.Timeouts), telemetry.PoolName, name)
	r.Int(telemetry.PoolStale, int64(s.StaleConns), telemetry.PoolName, name)
}

// inBackground returns a function that starts a read, unless one is running, and returns the previous
// result. A cluster client dials its cluster for PoolStats, and a collection must not wait for that.
func inBackground(reads *group.Group, read func() *redis.PoolStats) func() *redis.PoolStats {
	var last atomic.Pointer[redis.PoolStats]
	var reading atomic.Bool
	return func() *redis.PoolStats {
		if reading.CompareAndSwap(false, true) {
			reads.Go(func() {
				defer reading.Store(false)
				last.Store(read())
			})
		}
		return last.Load()
	}
}
