package servertime

import (
	"strconv"
	"sync/atomic"
	"time"
)

// Client is a time on the monotonic clock of one client, in nanoseconds since it opened. 0 means none.
type Client int64

// Add returns the time t+d.
func (t Client) Add(d time.Duration) Client { return t + Client(d) }

// Sub returns the duration t-u.
func (t Client) Sub(u Client) time.Duration { return time.Duration(t - u) }

// Server is a time on the clock of a Redis server, in microseconds since 1970. 0 means none.
type Server int64

// Add returns the time t+d. It truncates d to microseconds.
func (t Server) Add(d time.Duration) Server { return t + Server(d.Microseconds()) }

// Sub returns the duration t-u.
func (t Server) Sub(u Server) time.Duration { return time.Duration(t-u) * time.Microsecond }

// Text returns t as the argument of a script.
func (t Server) Text() string { return strconv.FormatInt(int64(t), 10) }

// Wall returns the wall-clock time that the server's clock showed at t.
func (t Server) Wall() time.Time { return time.UnixMicro(int64(t)) }

// FromWall is the inverse of Server.Wall.
func FromWall(t time.Time) Server { return Server(t.UnixMicro()) }

// Atomic is a time that is accessed atomically. The zero value is ready to use.
type Atomic[T Client | Server] struct{ value atomic.Int64 }

func (a *Atomic[T]) Load() T    { return T(a.value.Load()) }
func (a *Atomic[T]) Store(t T)  { a.value.Store(int64(t)) }
func (a *Atomic[T]) Swap(t T) T { return T(a.value.Swap(int64(t))) }

func (a *Atomic[T]) CompareAndSwap(old, new T) bool {
	return a.value.CompareAndSwap(int64(old), int64(new))
}
