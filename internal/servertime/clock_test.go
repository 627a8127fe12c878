package servertime

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"
)

const clockMilli = 1_000_000

// checkEstimate checks a clock's estimate. Each bound may be slightly wider, to allow for drift during a round trip.
func checkEstimate(t *testing.T, c *Clock, at Client, lower, upper time.Duration) {
	t.Helper()
	const little = 20_000
	e := c.Server.Load()
	if e == nil || e.at != at || e.Lower > lower || e.Lower < lower-little || e.Upper < upper || e.Upper > upper+little {
		t.Errorf("the estimate is %+v, want %+v", e, estimate{at, lower, upper})
	}
}

func TestClock_UnknownBeforeFirstSample(t *testing.T) {
	if earliest, latest, ok := NewClock().serverNow(); ok || earliest != 0 || latest != 0 {
		t.Errorf("a new clock returned %d, %d, %v", earliest, latest, ok)
	}
}

// The server read its clock at some moment between the request and the reply.
func TestClock_SampleSpansRoundTrip(t *testing.T) {
	c := NewClock()
	c.Observe(1_000_000, 10*clockMilli, 30*clockMilli)
	checkEstimate(t, c, 30*clockMilli, 1_000_000_000-30*clockMilli, 1_000_001_000-10*clockMilli)
}

// TestClock_SamplesNarrowBounds checks that consistent samples narrow the estimate from both sides, and that a
// less precise sample does not widen it.
func TestClock_SamplesNarrowBounds(t *testing.T) {
	const server, offset = 1_000_000, 1_000_000_000
	c := NewClock()
	c.Observe(server, -20*clockMilli, 30*clockMilli)
	c.Observe(server, -5*clockMilli, 30*clockMilli) // a wider lower bound
	checkEstimate(t, c, 30*clockMilli, offset-30*clockMilli, offset+1000+5*clockMilli)
	c.Observe(server+30_000, -5*clockMilli, 32*clockMilli) // a wider upper bound
	const lower, upper = offset - 2*clockMilli, offset + 1000 + 5*clockMilli + 2*clockMilli/drift
	checkEstimate(t, c, 32*clockMilli, lower, upper)
	c.Observe(server, Client(-time.Hour), Client(time.Hour))
	aged := (time.Hour - 32*clockMilli) / drift
	checkEstimate(t, c, Client(time.Hour), lower-aged, upper+aged)
}

// TestClock_BoundsWidenWithDrift checks that the estimate widens on both sides by the possible drift as time
// advances.
func TestClock_BoundsWidenWithDrift(t *testing.T) {
	e := estimate{at: 100 * clockMilli, Lower: -7, Upper: 9}
	for later, slack := range map[time.Duration]time.Duration{0: 0, drift: 1, time.Second: 200_000, time.Hour: 720 * clockMilli} {
		now := e.at.Add(later)
		if got, want := e.aged(now), (estimate{now, -7 - slack, 9 + slack}); got != want {
			t.Errorf("%v later: %+v, want %+v", later, got, want)
		}
	}
	if got, want := e.aged(0), (estimate{0, -7, 9}); got != want {
		t.Errorf("earlier: %+v, want %+v", got, want)
	}

	synctest.Test(t, func(t *testing.T) {
		c := NewClock()
		c.Observe(5_000_000, 0, 0)
		for _, wait := range []time.Duration{0, time.Second, time.Hour} {
			time.Sleep(wait)
			now := int64(c.Now())
			earliest, latest, ok := c.serverNow()
			if slack := now / drift / 1000; !ok || earliest != 5_000_000+now/1000-slack || latest != 5_000_002+now/1000+slack {
				t.Errorf("after %v: %d to %d, %v", time.Duration(now), earliest, latest, ok)
			}
		}
	})
}

// A sample that contradicts the estimate, however slightly, means that a clock was set or the server was
// replaced.
func TestClock_NewerSampleWinsConflict(t *testing.T) {
	const sent, received = 40 * clockMilli, 41 * clockMilli
	for name, server := range map[string]Server{"before": 998_998, "behind": 1_001_002, "long before": 1, "long behind": 1 << 50} {
		t.Run(name, func(t *testing.T) {
			c := NewClock()
			c.Observe(1_000_000, sent, received)
			c.Observe(server, sent, received)
			checkEstimate(t, c, received, server.Sub(0)-received, (server+1).Sub(0)-sent)
		})
	}
	for name, server := range map[string]Server{"just not before": 998_999, "just not behind": 1_001_001} {
		t.Run(name, func(t *testing.T) {
			c := NewClock()
			c.Observe(1_000_000, sent, received)
			c.Observe(server, sent, received)
			lower, upper := max(server, 1_000_000).Sub(0)-received, (min(server, 1_000_000)+1).Sub(0)-sent
			checkEstimate(t, c, received, lower, upper)
		})
	}
}

// fakeServer is a server clock in fake time that drifts by at most 100 ppm. Times are in local nanoseconds.
type fakeServer struct {
	local    *Clock
	base     int64 // the server's time at the local time since
	since    Client
	driftPPM int64 // ppm
}

// now returns the server's time in microseconds.
func (s *fakeServer) now() int64 {
	passed := int64(s.local.Now().Sub(s.since))
	return (s.base + passed + passed*s.driftPPM/1_000_000) / 1000
}

// roundTrip holds the delay in each direction of a request, and the pause after it.
type roundTrip struct{ there, back, pause time.Duration }

// sample makes a round trip, without the pause.
func (s *fakeServer) sample(trip roundTrip) {
	sent := s.local.Now()
	time.Sleep(trip.there)
	word := s.now()
	time.Sleep(trip.back)
	s.local.Observe(Server(word), sent, s.local.Now())
}

// set steps the server's clock.
func (s *fakeServer) set(step time.Duration) {
	s.base, s.since = s.now()*1000+int64(step), s.local.Now()
}

// checkBounds returns the width of the estimate, or an error if it excludes the server's time.
func (s *fakeServer) checkBounds() (width time.Duration, err error) {
	earliest, latest, ok := s.local.serverNow()
	if actual := s.now(); !ok || actual < earliest || actual > latest {
		return 0, fmt.Errorf("at %v the server's time is %d, but the bounds are %d to %d, %v", time.Duration(s.local.Now()), actual, earliest, latest, ok)
	}
	return time.Duration(latest-earliest) * time.Microsecond, nil
}

func clockDurations(most ...time.Duration) *rapid.Generator[time.Duration] {
	var ranges []*rapid.Generator[time.Duration]
	for _, d := range most {
		ranges = append(ranges, rapid.Map(rapid.Int64Range(0, int64(d)), func(n int64) time.Duration { return time.Duration(n) }))
	}
	return rapid.OneOf(ranges...)
}

var (
	clockDelays = clockDurations(time.Microsecond, 200*time.Microsecond, 250*time.Millisecond)
	clockPauses = clockDurations(time.Millisecond, time.Minute, 24*time.Hour)
	clockTrips  = rapid.SliceOfN(rapid.Custom(func(t *rapid.T) roundTrip {
		return roundTrip{clockDelays.Draw(t, "there"), clockDelays.Draw(t, "back"), clockPauses.Draw(t, "pause")}
	}), 1, 20)
	drifts = rapid.Int64Range(-100, 100) // ppm
)

// inFakeTime runs a scenario in a synctest bubble, and fails the check if it returns an error.
func inFakeTime(t *testing.T, check *rapid.T, scenario func() error) {
	var err error
	synctest.Test(t, func(*testing.T) { err = scenario() })
	if err != nil {
		check.Fatal(err)
	}
}

// TestClock_BoundsContainServerTime checks that the bounds contain the server's time for any offset, drift and
// asymmetric delays.
func TestClock_BoundsContainServerTime(t *testing.T) {
	rapid.Check(t, func(check *rapid.T) {
		base := rapid.Int64Range(int64(time.Hour), 1<<61).Draw(check, "offset")
		driftPPM, trips := drifts.Draw(check, "driftPPM"), clockTrips.Draw(check, "trips")
		inFakeTime(t, check, func() error {
			s := &fakeServer{local: NewClock(), base: base, driftPPM: driftPPM}
			for _, trip := range trips {
				s.sample(trip)
				width, err := s.checkBounds()
				if err != nil {
					return err
				}
				if took := trip.there + trip.back; width > took+took/1000+3*time.Microsecond {
					return fmt.Errorf("after a round trip of %v the bounds are %v apart", took, width)
				}
				time.Sleep(trip.pause)
				if _, err := s.checkBounds(); err != nil {
					return err
				}
			}
			return nil
		})
	})
}

// TestClock_FollowsStepAtNextSample checks that a clock step or a new server is detected at the next sample if
// the step exceeds the delays.
func TestClock_FollowsStepAtNextSample(t *testing.T) {
	rapid.Check(t, func(check *rapid.T) {
		driftPPM, trips := drifts.Draw(check, "driftPPM"), clockTrips.Draw(check, "trips")
		next := roundTrip{there: clockDelays.Draw(check, "there"), back: clockDelays.Draw(check, "back")}
		step := rapid.Int64Range(0, int64(1000*time.Hour)).Draw(check, "step")
		backInTime := rapid.Bool().Draw(check, "back in time")
		inFakeTime(t, check, func() error {
			s := &fakeServer{local: NewClock(), base: 1 << 60, driftPPM: driftPPM}
			for _, trip := range trips {
				s.sample(trip)
				time.Sleep(trip.pause)
			}
			width, err := s.checkBounds()
			if err != nil {
				return err
			}
			trip := next.there + next.back
			step := time.Duration(step) + width + trip + trip/1000 + 10*time.Microsecond
			if backInTime {
				step = -step
			}
			s.set(step)
			if _, err := s.checkBounds(); err == nil {
				return fmt.Errorf("a step of %v was not detected", step)
			}
			s.sample(next)
			_, err = s.checkBounds()
			return err
		})
	})
}

// TestClock_AcceptsConcurrentSamples checks that concurrent samples in any order leave a correct estimate.
func TestClock_AcceptsConcurrentSamples(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeServer{local: NewClock(), base: int64(time.Hour), driftPPM: 100}
		done := make(chan struct{})
		const callers = 8
		for i := range callers {
			go func() {
				for range 200 {
					s.sample(roundTrip{there: time.Duration(i*50) * time.Microsecond, back: time.Duration(callers-i) * 100 * time.Microsecond})
				}
				done <- struct{}{}
			}()
		}
		for range callers {
			<-done
			if _, err := s.checkBounds(); err != nil {
				t.Error(err)
			}
		}
	})
}

func TestCoarseClock_FollowsRealTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := NewClock()
		stop, ended := make(chan struct{}), make(chan struct{})
		go func() {
			defer close(ended)
			c.OnResume(time.Minute, func() { t.Error("a pause was reported") })
			c.Run(stop)
		}()
		for range 50 {
			synctest.Sleep(7 * time.Millisecond)
			if behind := c.Now().Sub(c.Coarse.Load()); behind < 0 || behind >= Tick {
				t.Fatalf("the coarse clock is %v behind", behind)
			}
		}
		close(stop)
		<-ended
	})
}

func (c *Clock) serverNow() (earliest, latest int64, ok bool) {
	m := c.Reading()
	return int64(m.Earliest), int64(m.Latest), m.Known
}

// TestCoarseClock_ReportsPauseOnce checks that the first tick after a process pause reports it, and no later
// tick does.
func TestCoarseClock_ReportsPauseOnce(t *testing.T) {
	c, stop, noticed := NewClock(), make(chan struct{}), make(chan struct{}, 10)
	ended := make(chan struct{})
	c.OnResume(time.Hour, func() { noticed <- struct{}{} })
	c.Coarse.Store(c.Now().Add(-2 * time.Hour)) // simulates a pause of two hours
	go func() {
		defer close(ended)
		c.Run(stop)
	}()
	<-noticed
	for began := c.Coarse.Load(); c.Coarse.Load() < began.Add(3*Tick); {
		time.Sleep(time.Millisecond)
	}
	close(stop)
	<-ended
	if len(noticed) > 0 {
		t.Error("the same pause was reported twice")
	}
}
