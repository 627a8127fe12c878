package simulation

import (
	"context"
	"flag"
	"fmt"
	"iter"
	"os"
	"regexp"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

var (
	firstSeed      = flag.Uint64("simulation.seed", 0, "the first seed, in place of the default ones")
	seedCount      = flag.Int("simulation.seeds", 0, "the number of consecutive seeds, if that is more than one")
	duration       = flag.Duration("simulation.for", 0, "run seeds for this long instead")
	repeat         = flag.Int("simulation.repeat", 1, "how often to run each seed")
	shrinkRuns     = flag.Int("simulation.shrink", 500, "the most runs to spend on shrinking a failure")
	keepGoing      = flag.Bool("simulation.continue", false, "continue after a failing seed")
	showExceptions = flag.Bool("simulation.exceptions", false, "print how often each exception applied")
	trace          = flag.Bool("simulation.trace", false, "include Redis commands in the history of a failure")
)

type discardLog struct{}

func (discardLog) Printf(context.Context, string, ...any) {}

func TestMain(m *testing.M) {
	runtime.GOMAXPROCS(1) // goroutines that wake at the same instant then run in the same order
	debug.SetGCPercent(-1)
	debug.SetMemoryLimit(256 << 20) // a collection reorders goroutines, so it should be rare
	redis.SetLogger(discardLog{})
	os.Exit(m.Run())
}

// shortSeeds is the number of default seeds that go test -short runs. The first ones cover the most pairs.
const shortSeeds = 10

func TestSimulation_MeetsGuarantees(t *testing.T) {
	if *seedCount < 0 || *repeat < 1 || *duration < 0 {
		t.Fatal("-simulation.seeds, -simulation.repeat and -simulation.for must be positive")
	}
	if *firstSeed == 0 && *seedCount == 0 && *duration == 0 {
		seeds, _ := defaultSeeds()
		if testing.Short() {
			seeds = seeds[:min(len(seeds), shortSeeds)]
		}
		simulate(t, slices.Values(seeds))
		return
	}
	simulate(t, consecutiveSeeds(max(1, *firstSeed), max(1, *seedCount), *duration))
}

// consecutiveSeeds yields seeds until the duration has passed or, if that is 0, until it has yielded count of them.
func consecutiveSeeds(first uint64, count int, duration time.Duration) iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		began := time.Now()
		for seed := first; yield(seed); seed++ {
			last := duration == 0 && seed+1 == first+uint64(count)
			if last || duration > 0 && time.Since(began) >= duration {
				return
			}
		}
	}
}

func simulate(t *testing.T, seeds iter.Seq[uint64]) {
	began, runs, calls, excused := time.Now(), 0, 0, map[string]int{}
	for seed := range seeds {
		if t.Failed() && !*keepGoing {
			break
		}
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			runs++
			for range *repeat {
				k := check(runWatched(t, generate(seed)))
				calls += len(k.calls)
				for name, n := range k.excused {
					excused[name] += n
				}
				if f := firstFailure(k, ""); f != nil {
					t.Fatal(shrink(t, f, *shrinkRuns).describeFailure())
				}
			}
		})
	}
	t.Logf("checked %d calls in %d seeds, %.0f calls per second", calls, runs, float64(calls)/time.Since(began).Seconds())
	if *showExceptions {
		for _, name := range allExceptions() {
			t.Logf("%8d %s", excused[name], name)
		}
	}
}

// The manual must list exactly the exceptions that the checker makes.
func TestExceptions_AreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../../docs/verification.md")
	if err != nil {
		t.Fatal(err)
	}
	var documented []string
	for _, match := range regexp.MustCompile(`\*"([^"]+)"\*`).FindAllStringSubmatch(string(page), -1) {
		documented = append(documented, match[1])
	}
	if documented = slices.Compact(slices.Sorted(slices.Values(documented))); !slices.Equal(documented, allExceptions()) {
		t.Errorf("docs/verification.md lists\n%q\nbut the checker has\n%q", documented, allExceptions())
	}
}

// stallLimit is the real time after which a run counts as stalled. Fake time stops while a goroutine spins or waits
// for a mutex.
const stallLimit = 2 * time.Minute

// runWatched is run, but ends the process with all stacks if the run stalls.
func runWatched(t *testing.T, s scenario) *world {
	defer time.AfterFunc(stallLimit, func() {
		debug.SetTraceback("all")
		panic(fmt.Sprintf("seed %d has stalled: a goroutine is spinning or waiting for a mutex", s.seed))
	}).Stop()
	return run(t, s)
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
