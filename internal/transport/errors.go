package transport

import (
	"context"
	"errors"
	"fmt"
	"net"

	"github.com/redis/go-redis/v9"
)

var (
	// ErrBudget means that no reply arrived within the budget.
	ErrBudget = errors.New("timed out waiting for Redis")
	// ErrBreakerOpen means that a call was not sent because its node is failing.
	ErrBreakerOpen = errors.New("not sent to Redis: the circuit breaker is open")
	// ErrTooLarge means that a read or write was not sent because its value recently timed out.
	ErrTooLarge = errors.New("not sent to Redis: value too large to transfer within the timeout")
	// ErrConnecting means that a call was not sent because it spent its budget on getting a connection.
	ErrConnecting = errors.New("no connection to Redis yet")
	// ErrWaited means that a call was not sent because it spent its whole budget behind other calls.
	ErrWaited error = &unsentError{errors.New("not sent to Redis: timed out in the local queue")}

	errResendBudget = fmt.Errorf("%w", ErrBudget) // an earlier attempt was sent

	errAbandoned = errors.New("not sent to Redis: too many calls are stuck")
	errQueueFull = errors.New("not sent to Redis: the queue is full")
	errNoReply   = errors.New("no reply from Redis")
)

// unsentError marks a failure that occurred before anything was sent.
type unsentError struct{ error }

func (e *unsentError) Unwrap() error { return e.error }

// afterSend adapts the error of a further attempt, which must not claim that the commands were never sent.
func afterSend(err error) error {
	switch {
	case isReply(err) || Unknown(err) && !DialFailed(err):
		return err
	case isTimeout(err), errors.Is(err, context.DeadlineExceeded):
		return errResendBudget
	}
	return fmt.Errorf("%w: %v", errNoReply, err)
}

// ScriptError is a Redis error that a script caught and returned as text.
type ScriptError string

func (e ScriptError) Error() string { return string(e) }

// RedisError implements redis.Error.
func (ScriptError) RedisError() {}

// Unknown reports whether a command that failed with err may have run.
func Unknown(err error) bool {
	_, unsent := errors.AsType[*unsentError](err)
	return !isReply(err) && !unsent && !errors.Is(err, ErrBreakerOpen) && !errors.Is(err, ErrTooLarge)
}

// DialFailed reports whether no connection could be established, so that nothing was sent.
func DialFailed(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "dial"
}

// IsCrossSlot reports whether a command was rejected because its keys are in different slots. This also
// happens without a cluster client, if the address leads to a cluster node.
func IsCrossSlot(err error) bool { return err != nil && redis.HasErrorPrefix(err, "CROSSSLOT") }

// isReply reports whether a command with this error, which may be nil, got a reply from Redis.
func isReply(err error) bool {
	if err == nil || err == redis.Nil {
		return true
	}
	_, ok := errors.AsType[redis.Error](err)
	return ok
}

func isTimeout(err error) bool { return Classify(err) == Timeout }

// isConnClosed reports whether the server or a proxy closed an established connection.
func isConnClosed(err error) bool { return Classify(err) == Transport && !DialFailed(err) }
