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

// The classes. Those after Caller are faults of Redis.
const (
	OK              Class = iota // no error
	Nil                          // redis.Nil: the key does not exist
	Caller                       // the caller's context ended
	Timeout                      // no reply within the budget, or an I/O timeout
	Transport                    // connection refused, reset, closed
	Pool                         // no free connection in the client's pool
	Closed                       // the client was closed by its owner
	Loading                      // LOADING
	ClusterDown                  // CLUSTERDOWN, TRYAGAIN: the slot is unavailable
	MasterDown                   // MASTERDOWN, NOREPLICAS
	Busy                         // BUSY: a script blocks the server
	MaxClients                   // the server accepts no more connections
	ReadOnly                     // READONLY: a replica, or a demoted master
	OOM                          // OOM: maxmemory is reached, writes are refused
	WrongType                    // WRONGTYPE: the key holds another type
	Denied                       // NOPERM: the ACL denies the command, a key or a channel
	Unauthenticated              // NOAUTH, WRONGPASS: the handshake was rejected
	Reply                        // any other error reply
	BreakerOpen                  // not sent: the breaker is open
	TooLarge                     // not sent: the value cannot be transferred within the budget
	Other                        // none of the above
	NumClasses
)

var classNames = [NumClasses]string{
	"ok", "nil", "caller", "timeout", "transport", "pool", "closed", "loading", "cluster_down", "master_down", "busy",
	"max_clients", "read_only", "oom", "wrong_type", "denied", "unauthenticated", "reply", "breaker_open", "too_large",
	"other",
}

func (c Class) String() string { return classNames[c] }

// Fault reports whether the class is a fault of Redis.
func (c Class) Fault() bool { return c > Caller }

// Remedy returns advice for a class that needs an operator, or "". pkg is the package whose documentation
// lists the required permissions. The function Remedy is more specific, if the error is available.
func (c Class) Remedy(pkg string) string {
	switch c {
	case Denied, Reply:
		return "grant the Redis user the commands listed under Permissions in the documentation of package " + pkg
	case Unauthenticated:
		return "check the Username and Password of the Redis client"
	case OOM:
		return "raise maxmemory or shorten the TTLs; " + EvictionRule
	case ReadOnly:
		return "connect to the primary, or use Sentinel"
	}
	return ""
}

// Classify returns the class of an error from go-redis or this package.
func Classify(err error) Class {
	switch err { // the common cases
	case nil:
		return OK
	case redis.Nil:
		return Nil
	case ErrBreakerOpen:
		return BreakerOpen
	}
	dial, _ := errors.AsType[*net.OpError](err)
	netErr, _ := errors.AsType[net.Error](err)
	switch {
	case errors.Is(err, redis.Nil):
		return Nil
	case errors.Is(err, ErrBreakerOpen):
		return BreakerOpen
	case errors.Is(err, ErrTooLarge):
		return TooLarge
	case errors.Is(err, ErrBudget), errors.Is(err, errAbandoned), errors.Is(err, ErrConnecting), errors.Is(err, ErrWaited):
		return Timeout
	case dial != nil && dial.Op == "dial" && dial.Timeout(): // also matches context.DeadlineExceeded
		return Timeout
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return Caller
	case errors.Is(err, redis.ErrClosed):
		return Closed
	case errors.Is(err, redis.ErrPoolTimeout), errors.Is(err, redis.ErrPoolExhausted):
		return Pool
	case isReply(err):
		return classifyReply(err)
	case errors.Is(err, redis.ErrClusterTopologyUnhealthy): // the slot's node is marked as failed
		return ClusterDown
	case netErr != nil && netErr.Timeout():
		return Timeout
	case netErr != nil, errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, net.ErrClosed), errors.Is(err, io.ErrClosedPipe):
		return Transport
	}
	return Other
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
		redis.HasErrorPrefix(err, "The user executing the script can't"), // NOPERM in a script on Redis 7.0
		redis.HasErrorPrefix(err, "ACL failure in script"):               // and on later versions
		return Denied
	}
	return Reply
}
