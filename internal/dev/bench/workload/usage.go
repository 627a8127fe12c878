package main

import (
	"os"
	"runtime"
	"runtime/pprof"
	"strconv"
	"syscall"

	"github.com/redis/go-redis/v9"
)

// usage is what this process and Redis have done so far. Noise moves its counts less than any time.
type usage struct {
	cpu, redisCPU float64 // seconds
	allocs        float64
	packets       float64 // that Redis has read: one per round trip with go-redis
	dials         float64
}

func usageOf(admin *redis.Client) usage {
	var mem runtime.MemStats
	runtime.ReadMemStats(&mem)
	stats := must(admin.InfoMap(ctx, "stats").Result())["Stats"]
	return usage{
		cpu: ownCPU(), redisCPU: redisCPU(admin), allocs: float64(mem.Mallocs),
		packets: must(strconv.ParseFloat(stats["total_reads_processed"], 64)),
		dials:   must(strconv.ParseFloat(stats["total_connections_received"], 64)),
	}
}

func (u usage) since(before usage) usage {
	return usage{u.cpu - before.cpu, u.redisCPU - before.redisCPU, u.allocs - before.allocs, u.packets - before.packets, u.dials - before.dials}
}

// startProfile writes a CPU profile to the file that PROFILE names, if any, until stop is called.
func startProfile() (stop func()) {
	if file := os.Getenv("PROFILE"); file != "" {
		must(0, pprof.StartCPUProfile(must(os.Create(file))))
	}
	return pprof.StopCPUProfile
}

func ownCPU() float64 {
	var u syscall.Rusage
	syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	return float64(u.Utime.Nano()+u.Stime.Nano()) / 1e9
}

func redisCPU(admin *redis.Client) float64 {
	cpu := must(admin.InfoMap(ctx, "cpu").Result())["CPU"]
	return must(strconv.ParseFloat(cpu["used_cpu_sys"], 64)) + must(strconv.ParseFloat(cpu["used_cpu_user"], 64))
}
