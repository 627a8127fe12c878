package transport

import (
	"context"
	"slices"
	"strings"
	"time"
)

// closedBeforeWrite begins the error of go-redis for a connection that had already failed.
const closedBeforeWrite = "redis: Conn is in a bad state"

// resender repeats the commands of a failed attempt where that is safe and useful.
type resender struct {
	runner  *Runner
	ctx     context.Context
	timeout time.Duration
	cmds    []*Command

	err      error  // of the attempts so far
	renewals uint64 // the runner's count before the first attempt
}

// run returns the error of the whole exchange.
func (s *resender) run() error {
	s.afterClosedConn()
	resent := s.afterReadOnly()
	s.afterMissingScript()
	if resent {
		return s.err
	}

	// A replica refuses a script only once it has the source.
	resent = s.afterReadOnly()
	if resent {
		s.afterMissingScript()
	}
	return s.err
}

func (s *resender) afterClosedConn() {
	for i := 0; i < s.runner.resends && (s.err == nil || isConnClosed(s.err)); i++ {
		s.send(func(c *Command) *Command {
			if isConnClosed(c.Err()) && (c.repeatable() || strings.HasPrefix(c.Err().Error(), closedBeforeWrite)) {
				return c.Copy(s.ctx)
			}
			return nil
		})
	}
}

// afterReadOnly resends the commands that a replica refused, if the connections have since been replaced. The address
// may lead to a new primary.
func (s *resender) afterReadOnly() (resent bool) {
	renewed := s.runner.renewals() != s.renewals
	if s.err != nil || !renewed {
		return false
	}
	return s.send(func(c *Command) *Command {
		if c.reachedReplica() {
			return c.Copy(s.ctx)
		}
		return nil
	})
}

// afterMissingScript lets the first call of a missing script load it for the others. On a cluster that reaches only one
// node, so the calls that fail again all carry the source.
func (s *resender) afterMissingScript() {
	for _, alwaysSource := range []bool{false, true} {
		if s.err != nil || !slices.ContainsFunc(s.cmds, (*Command).scriptMissing) {
			return
		}
		loaded := map[*Script]bool{}
		s.send(func(c *Command) *Command {
			switch {
			case !c.scriptMissing():
				return nil
			case loaded[c.script] && !alwaysSource:
				return c.Copy(s.ctx)
			}
			loaded[c.script] = true
			return c.withSource(s.ctx)
		})
	}
}

// send sends the replacements that replace returns, copies their results, and reports whether there were any. It uses
// a verified connection, because the pool may contain more closed ones.
func (s *resender) send(replace func(*Command) *Command) bool {
	var originals, replacements []*Command
	for _, c := range s.cmds {
		if replacement := replace(c); replacement != nil {
			originals = append(originals, c)
			replacements = append(replacements, replacement)
		}
	}
	if len(originals) == 0 {
		return false
	}

	err := s.runner.attempt(s.ctx, s.timeout, replacements, true)
	switch {
	case err == nil:
		s.err = nil
		for i, c := range originals {
			c.setResult(replacements[i])
		}
	case s.err == nil || isTimeout(err) || Classify(err) == Caller:
		s.err = afterSend(err) // otherwise the first error remains, which shows that the commands may have run
	}
	return true
}
