// Package lock provides distributed locks with fencing tokens, and jobs that run once per period,
// on Redis. All methods are safe for concurrent use.
//
//	locker, err := lock.New(rdb, lock.Options{})
//	err = locker.Do(ctx, "stock", func(ctx context.Context, lease *lock.Lease) error {
//		return countStock(ctx, lease.Fence())
//	})
//
// The manual covers scheduling, failures and Redlock:
// https://github.com/go-nearside/nearside/blob/main/docs/locks.md
//
// # Guarantees
//
// A lock expires after its TTL, so a paused process can resume while another one holds it.
//
//   - [Lease.Context] is canceled before the lock expires, even if Redis is unreachable or the machine
//     was suspended. If Redis loses the lock, it is canceled at the next renewal. A server that
//     restarts without its locks grants none for 10 seconds, except to a Locker that is created afterwards.
//   - [Lease.Fence] increases with each lease of a name. A resource that rejects lower fences is safe
//     from late writes.
//   - ErrBusy means that the lock has another holder. ErrUnknown means that Redis did not reply.
//
// # Fencing tokens
//
// A fence is the server's time in microseconds, or the last fence plus one if that is higher. It
// increases even if Redis loses its data or its clock is set back by less than an hour, but not if
// both happen together. Options.FenceSource can take fences from a database sequence instead.
//
// Add a column fence BIGINT NOT NULL DEFAULT 0. Raise the fence, then read, then write:
//
//	UPDATE accounts SET fence = $1 WHERE id = $2 AND fence <= $1
//	SELECT balance FROM accounts WHERE id = $2
//	UPDATE accounts SET balance = $3 WHERE id = $2 AND fence = $1
//
// Stop if an UPDATE matches no row: the lock has a newer holder, or the row does not exist. (MySQL
// reports matched rows only with clientFoundRows=true.) A write that does not depend on a read needs
// one statement, which can also create the row:
//
//	INSERT INTO accounts (id, balance, fence) VALUES ($2, $3, $1)
//	ON CONFLICT (id) DO UPDATE SET balance = excluded.balance, fence = excluded.fence
//	WHERE accounts.fence <= excluded.fence
//
// To protect many rows, raise the fence of one row that represents the lock, in the same transaction.
//
// # Permissions
//
// With the default namespace, a Redis user needs:
//
//	ACL SETUSER app on >secret resetchannels ~nearside:l:* &nearside:l:* -@all
//	  +get +set +del +pttl +pexpire +time +eval +evalsha +publish +subscribe +info
//
// Without +info, a Locker notices neither a restart nor evictions, and Redlock does not work.
package lock
