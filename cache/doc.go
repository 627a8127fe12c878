// Package cache is a typed, two-tier cache-aside cache: in-process first, then Redis.
//
//	client, err := cache.Open(rdb, cache.Config{})
//	users, err := cache.New(client, "user", loadUsers, cache.Policy{TTL: 5 * time.Minute})
//	u, err := users.Get(ctx, 42)     // errors.Is(err, cache.ErrNotFound)
//	err = users.Invalidate(ctx, 42)  // after the commit
//
// The manual starts at https://github.com/go-nearside/nearside/blob/main/docs/getting-started.md.
//
// # Reads
//
// [Cache.Get] checks the local tier, then Redis, and then calls the [Loader]. To prevent stampedes,
// concurrent misses for a key share one load across all processes. Each caller keeps its own deadline,
// and the load is canceled when no caller is left. If Redis fails, reads fall back to the loader.
//
// Every caller gets a private value that equals the loader's. One that the [Codec] would change is kept
// only in the local tier.
//
// # Writes
//
// Call [Cache.Invalidate] after committing an INSERT, UPDATE or DELETE, use [Cache.Update] for
// write-through, or wrap a transaction in [InTx]. An invalidation also prevents loads in flight from
// caching their results. It applies immediately in the calling process and reaches the others through
// pub/sub. For the exact guarantees, see
// https://github.com/go-nearside/nearside/blob/main/docs/limits.md#freshness.
//
// Never save a cached row back to the database, because it may be outdated. Read it with [Bypass] for that.
//
// # Other kinds of data
//
// [Granting] is the policy for sessions and one-time codes, and [Denying] for revoked tokens. They use
// [Cache.Add], [Cache.Replace] and [Cache.Take]. [Policy].LocalOnly caches objects that cannot be encoded.
// See https://github.com/go-nearside/nearside/blob/main/docs/data.md.
//
// # Permissions
//
// With the default namespace, a Redis user needs:
//
//	ACL SETUSER app on >secret resetchannels ~nearside:c:* ~nearside:s:* ~nearside:b:* &nearside:b:* -@all
//	  +get +mget +strlen +set +unlink +getrange +setrange +pexpire +pttl +eval +evalsha +publish +subscribe +time +info +cluster|info +client|info
//
// Tags also need +zadd +zscore +zcard +zrange +zremrangebyrank. For Redis Cluster, see
// https://github.com/go-nearside/nearside/blob/main/docs/deploy.md#permissions.
//
// # Concurrency
//
// [Client] and [Cache] are safe for concurrent use, including during and after Close. Loaders, codecs
// and hooks are called without locks held. See [Loader] for the loader's context.
package cache
