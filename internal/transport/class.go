package transport

import (
	"context"
	"errors"
	"io"
	"net"

	"github.com/redis/go-redis/v9"
)

// Class is the kind of a Redis failure. Its text is the label under which the failure is counted.
type Class uint8

// The classes. OK and Nil are answers; Caller is the end of the caller's own context; all others
// are faults of Redis.
const (
	OK              Class = iota // no error
	Nil                          // redis.Nil: the key is not there
	Caller                       // the caller's context ended
	Timeout                      // no answer inside the budget, or an I/O time-out
	Transport                    // connection refused, reset, closed
	Pool                         // no connection free in the client's pool
	Closed                       // the client was closed by its owner
	Loading                      // LOADING
	ClusterDown                  // CLUSTERDOWN, TRYAGAIN: the slot has no owner now
	MasterDown                   // MASTERDOWN, NOREPLICAS
	Busy                         // BUSY: a script holds the server
	MaxClients                   // the server has no connection free
	ReadOnly                     // READONLY: a replica, or a demoted master
	OOM                          // OOM: maxmemory is reached, writes are refused
	WrongType                    // WRONGTYPE: something else is stored at the key
	Denied                       // NOPERM: the user may not do this
	Unauthenticated              // NOAUTH, WRONGPASS: the handshake was refused
	Reply                        // any other error reply
	BreakerOpen                  // not sent: the breaker is open
	TooLarge                     // not sent: the value takes longer than the budget
	Other                        // none of the above
	NumClasses
)

var classNames = [NumClasses]string{
	"ok", "nil", "caller", "timeout", "transport", "pool", "closed", "loading", "cluster_down", "master_down", "busy",
	"max_clients", "read_only", "oom", "wrong_type", "denied", "unauthenticated", "reply", "breaker_open", "too_large",
	"other",
}

func (c Class) String() string { return classNames[c] }

// Fault reports whether it is a fault of Redis.
func (c Class) Fault() bool { return c > Caller }

// Remedy returns what a person can do about an error that does not go away by itself, or "". The package is the
// one whose documentation lists the rights of the Redis user.
func (c Class) Remedy(pkg string) string {
	switch c {
	case Denied, Reply:
		return "grant the Redis user the commands listed under Permissions in the documentation of package " + pkg
	case Unauthenticated:
		return "check the Username and Password of the Redis client"
	case OOM:
		return "raise maxmemory, or set maxmemory-policy to allkeys-lru (volatile-lru if the server holds other data)"
	case ReadOnly:
		return "connect to the primary, or use Sentinel"
	}
	return ""
}

// IsCrossSlot reports whether a command was refused since its keys are in several slots: the server is a node of a cluster,
// though the client may be none of one. Nothing ran.
func IsCrossSlot(err error) bool { return err != nil && redis.HasErrorPrefix(err, "CROSSSLOT") }

// ErrBudget is the cause of a call that our own timer ended.
var ErrBudget = errors.New("timed out waiting for Redis")

// ErrBreakerOpen is the cause of a call that was not sent, because Redis has just failed several
// times in a row.
var ErrBreakerOpen = errors.New("not sent to Redis: the circuit breaker is open")

// ErrTooLarge is the cause of a read or fill that was not sent, because the value could not pass within
// the budget before.
var ErrTooLarge = errors.New("not sent to Redis: value too large to transfer within the timeout")

// ErrConnecting is the cause of a call that was not sent, because its connection is still being made. It
// says nothing about Redis.
var ErrConnecting = errors.New("no connection to Redis yet")

// ErrWaited is the cause of a call that was not sent, because those of this process before it took its whole
// budget. It says nothing about Redis.
var ErrWaited error = &unsent{errors.New("not sent to Redis: timed out in the local queue")}

// errAbandoned is the cause of a call that was not sent, because too many are still stuck.
var errAbandoned = errors.New("not sent to Redis: too many calls are stuck")

// errNoReply is the error of a command that came back without one, and without a reply.
var errNoReply = errors.New("no reply from Redis")

// unsent is the cause of a call that has failed before anything was sent.
type unsent struct{ error }

func (e *unsent) Unwrap() error { return e.error }

// Classify tells the class of an error that go-redis or a Runner returned.
func Classify(err error) Class {
	switch err { // without the allocations below
	case nil:
		return OK
	case redis.Nil:
		return Nil
	case ErrBreakerOpen:
		return BreakerOpen
	}
	var reply redis.Error
	var dial *net.OpError
	switch {
	case errors.Is(err, redis.Nil):
		return Nil
	case errors.Is(err, ErrBreakerOpen):
		return BreakerOpen
	case errors.Is(err, ErrTooLarge):
		return TooLarge
	case errors.Is(err, ErrBudget), errors.Is(err, errAbandoned), errors.Is(err, ErrConnecting), errors.Is(err, ErrWaited):
		return Timeout
	case errors.As(err, &dial) && dial.Op == "dial" && dial.Timeout(): // which calls itself a context's deadline, too
		return Timeout
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return Caller
	case errors.Is(err, redis.ErrClosed):
		return Closed
	case errors.Is(err, redis.ErrPoolTimeout), errors.Is(err, redis.ErrPoolExhausted):
		return Pool
	case errors.As(err, &reply):
		return classifyReply(err)
	case errors.Is(err, redis.ErrClusterTopologyUnhealthy): // the client knows that the node of the slot has failed
		return ClusterDown
	}
	var netErr net.Error
	switch {
	case errors.As(err, &netErr) && netErr.Timeout():
		return Timeout
	case errors.As(err, &netErr), errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, net.ErrClosed), errors.Is(err, io.ErrClosedPipe):
		return Transport
	}
	return Other
}

// Unknown reports whether a command with this error may have run all the same: no reply of its own
// came back, and it is not certain that it was not sent.
func Unknown(err error) bool {
	if onlyTransport(err) == nil {
		return false
	}
	_, never := errors.AsType[*unsent](err)
	return !never && !errors.Is(err, ErrBreakerOpen) && !errors.Is(err, ErrTooLarge)
}

// DialFailed reports whether no connection could be established, so that nothing was sent.
func DialFailed(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "dial"
}

func classifyReply(err error) Class {
	switch {
	case redis.IsLoadingError(err):
		return Loading
	case redis.IsClusterDownError(err), redis.IsTryAgainError(err):
		return ClusterDown
	case redis.IsMasterDownError(err), redis.IsNoReplicasError(err):
		return MasterDown
	case redis.HasErrorPrefix(err, "BUSY "):
		return Busy
	case redis.IsMaxClientsError(err):
		return MaxClients
	case redis.IsReadOnlyError(err):
		return ReadOnly
	case redis.IsOOMError(err):
		return OOM
	case redis.HasErrorPrefix(err, "WRONGTYPE"):
		return WrongType
	case redis.IsAuthError(err):
		return Unauthenticated
	case redis.IsPermissionError(err),
		redis.HasErrorPrefix(err, "The user executing the script can't"), // how Redis 7.0 says NOPERM inside of one
		redis.HasErrorPrefix(err, "ACL failure in script"):               // how 7.2, 8 and Valkey do
		return Denied
	}
	return Reply
}

// ScriptError is a Redis error that a script caught and returned as text.
type ScriptError string

func (e ScriptError) Error() string { return string(e) }

// RedisError implements redis.Error.
func (ScriptError) RedisError() {}
