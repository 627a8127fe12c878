package main

import (
	"strings"
	"testing"

	"github.com/go-nearside/nearside/internal/dev/redistest"
)

// repairTogether checks that a release and the current code agree on the repair after Redis has lost data.
func repairTogether(t *testing.T, release, bin string) {
	const today = "today"
	for name, test := range map[string]func(*fleet){
		"it accepts a replay of the current code": func(f *fleet) { f.replayFor(today, release) },
		"the current code accepts its replay":     func(f *fleet) { f.replayFor(release, today) },
		"it counts as a survivor":                 func(f *fleet) { f.surviveFor(release, today) },
		"its lost logout is noticed":              func(f *fleet) { f.emptyForLogoutOf(release, today) },
		"it notices a lost logout":                func(f *fleet) { f.emptyForLogoutOf(today, release) },
		"its lost login ends no session":          func(f *fleet) { f.keepAfterLoginOf(release, today) },
		"it ends no session for a lost login":     func(f *fleet) { f.keepAfterLoginOf(today, release) },
		"it empties once, and first":              func(f *fleet) { f.emptyOnce(release, today) },
		"it empties once, and second":             func(f *fleet) { f.emptyOnce(today, release) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(newFleet(t, bin))
		})
	}
}

// await repeats a command until it has a result.
func (f *fleet) await(p *process, command, want string) {
	f.t.Helper()
	redistest.Eventually(f.t, p.release+": "+command+" = "+want, func() bool {
		got, _ := p.call("%s", command)
		return got == want
	})
}

// startSessions returns a process that has subscribed, once each of the given number of processes has a later mark.
func (f *fleet) startSessions(release string, running int) *process {
	p := f.run(release, "sessions")
	f.t.Cleanup(func() { f.end(p) })
	f.await(p, "live", "true")
	f.awaitMarks(running)
	return p
}

func (f *fleet) awaitMarks(running int) {
	const recordBytes = 16
	read := func() string { return f.redis.Admin().Get(f.t.Context(), "fleet:c:::marks:{fleet:0}").Val() }
	for range 2 { // the first may have been sent earlier
		before := read()
		redistest.Eventually(f.t, "new marks", func() bool {
			marks, changed := read(), 0
			for at := recordBytes; at < len(marks); at += recordBytes {
				if !strings.Contains(before, marks[at:at+recordBytes]) {
					changed++
				}
			}
			return changed >= running
		})
	}
}

// end closes a process, which then finishes its repair.
func (f *fleet) end(p *process) {
	p.in.Close()
	_ = p.cmd.Wait() // it may have ended before
}

// loseLogout leaves a snapshot that has the sessions "removed" and "intact".
func (f *fleet) loseLogout(p *process) {
	f.await(p, "login removed intact", "")
	if err := f.redis.Admin().Save(f.t.Context()).Err(); err != nil {
		f.t.Fatal(err)
	}
	f.await(p, "logout removed", "")
}

func (f *fleet) restartRedis(witnesses ...*process) {
	f.redis.Kill(f.t)
	f.redis.StartAgain(f.t)
	for _, p := range witnesses {
		f.await(p, "losses", "1")
	}
}

func (f *fleet) replayFor(oldRelease, youngRelease string) {
	old := f.startSessions(oldRelease, 1)
	f.loseLogout(old)
	young := f.startSessions(youngRelease, 2)
	f.restartRedis(old, young)
	f.await(young, "count removed", "0")
	f.awaitMarks(2) // which follow the record of the replay
	f.end(young)
	if got, _ := old.call("count intact"); got != "1" {
		f.t.Errorf("%s sessions are left, and the younger process has logged %s", got, young.log)
	}
}

// surviveFor lets only a process of a release that keeps no stamps outlive the server.
func (f *fleet) surviveFor(release, stamping string) {
	admin := f.redis.Admin()
	isStamped := func() bool {
		id := admin.InfoMap(f.t.Context(), "server").Item("Server", "run_id")
		stamps := admin.Keys(f.t.Context(), "*:checked:*").Val()
		return id != "" && len(stamps) == 1 && strings.HasPrefix(admin.Get(f.t.Context(), stamps[0]).Val(), id)
	}
	survivor := f.startSessions(release, 1)
	earlier := f.startSessions(stamping, 2)
	redistest.Eventually(f.t, "a stamp", isStamped)
	f.end(earlier)
	f.loseLogout(survivor)
	f.awaitMarks(1) // which shows the loss
	f.restartRedis(survivor)

	later := f.startSessions(stamping, 2)
	redistest.Eventually(f.t, "a new stamp", isStamped)
	f.await(later, "count removed", "0")
	if got, _ := later.call("count intact"); got != "1" {
		f.t.Errorf("%s sessions are left, and the later process has logged %s", got, later.log)
	}
}

func (f *fleet) emptyForLogoutOf(oldRelease, youngRelease string) {
	old := f.startSessions(oldRelease, 1)
	f.loseLogout(old)
	f.end(old)

	young := f.startSessions(youngRelease, 1)
	f.restartRedis(young)
	f.await(young, "count removed intact", "0")
}

// keepAfterLoginOf fails unless each release keeps the marks and the history as the other expects.
func (f *fleet) keepAfterLoginOf(oldRelease, youngRelease string) {
	old := f.startSessions(oldRelease, 1)
	f.await(old, "login intact", "")
	if err := f.redis.Admin().Save(f.t.Context()).Err(); err != nil {
		f.t.Fatal(err)
	}
	f.await(old, "login lost", "")
	f.end(old)

	young := f.startSessions(youngRelease, 1)
	f.restartRedis(young)
	f.end(young)
	if got, _ := f.startSessions(oldRelease, 1).call("count intact lost"); got != "1" {
		f.t.Errorf("%s sessions are left, and the witness has logged %s", got, young.log)
	}
}

func (f *fleet) emptyOnce(firstRelease, secondRelease string) {
	old := f.startSessions(firstRelease, 1)
	f.loseLogout(old)
	f.end(old)
	first := f.startSessions(firstRelease, 1)
	second := f.startSessions(secondRelease, 2)
	f.restartRedis(first, second)
	f.end(first)
	f.end(second)
	if n := strings.Count(first.log.String()+second.log.String(), "this cache is emptied"); n != 1 {
		f.t.Errorf("it was emptied %d times:\n%s%s", n, first.log, second.log)
	}
}
