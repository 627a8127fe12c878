package simulation

import (
	"context"
	"flag"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

var (
	firstSeed  = flag.Uint64("simulation.seed", 1, "the first seed")
	seedCount  = flag.Int("simulation.seeds", defaultSeeds, "the number of consecutive seeds")
	duration   = flag.Duration("simulation.for", 0, "run seeds for this long instead")
	shrinkRuns = flag.Int("simulation.shrink", 500, "the most runs to spend on shrinking a failure")
	keepGoing  = flag.Bool("simulation.continue", false, "continue after a failing seed")
	trace      = flag.Bool("simulation.trace", false, "include Redis commands in the history of a failure")
)

const defaultSeeds = 100

type discardLog struct{}

func (discardLog) Printf(context.Context, string, ...any) {}

func TestMain(m *testing.M) {
	runtime.GOMAXPROCS(1) // goroutines that wake at the same instant then run in the same order
	debug.SetGCPercent(-1)
	debug.SetMemoryLimit(256 << 20) // a collection reorders goroutines, so it should be rare
	redis.SetLogger(discardLog{})
	os.Exit(m.Run())
}

func TestSimulation_MeetsGuarantees(t *testing.T) {
	began, runs, calls, excused := time.Now(), 0, 0, map[string]int{}
	more := func() bool {
		if *duration > 0 {
			return time.Since(began) < *duration
		}
		return runs < *seedCount
	}
	for seed := *firstSeed; more() && (*keepGoing || !t.Failed()); seed++ {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			k := check(run(t, generate(seed)))
			runs, calls = runs+1, calls+len(k.calls)
			for name, n := range k.excused {
				excused[name] += n
			}
			if f := firstFailure(k, ""); f != nil {
				t.Error(shrink(t, f, *shrinkRuns).describeFailure())
			}
		})
	}
	t.Logf("checked %d calls in %d seeds from %d on, %.0f calls per second", calls, runs, *firstSeed, float64(calls)/time.Since(began).Seconds())
	for _, name := range allExceptions() {
		t.Logf("exception %-42s %d", name, excused[name])
	}
}

// maxLines limits the history of a failure that could not be shrunk.
const maxLines = 80

func (f *failure) describeFailure() string {
	lines := f.lines(f.span)
	if cut := len(lines) - maxLines; cut > 0 && !*trace {
		lines = append([]string{fmt.Sprintf("(%d earlier lines)", cut)}, lines[cut:]...)
	}
	return fmt.Sprintf("%s: %s\nreplay: make simulate SEED=%d\nconfiguration: %v\nhistory of %d steps, in seconds:\n%s",
		f.rule, f.text, f.seed, f.config, len(f.steps), strings.Join(lines, "\n"))
}

// describeCommand returns a Redis command with its keys, for -simulation.trace.
func describeCommand(args []string) string {
	switch args[0] {
	case "eval", "evalsha":
		keys := must1(strconv.Atoi(args[2]))
		return fmt.Sprintf("script %.6s %s", args[1], strings.Join(args[3:3+min(keys, 4)], " "))
	case "mget":
		return strings.Join(args[:min(len(args), 6)], " ")
	}
	return strings.Join(args[:min(len(args), 2)], " ")
}
