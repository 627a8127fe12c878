// Package store holds the authoritative copy of a cache's entries. The Store interface is implemented by Redis
// (redis*.go) and by the in-process Memory of cache.OpenLocal (memory*.go). conformance_test.go checks both.
// Memory keeps its decoded entries in the cache's local tier, so that a value takes memory only once.
//
// # The lease protocol
//
// An entry is written under a lease, as in Nishtala et al., "Scaling Memcache at Facebook", NSDI 2013. In
// Redis, the lease is a random token inside the entry itself:
//
//		absent ---lease---> leased ---fill---> value
//		  ^                   |                  |
//		  |                delete              delete, or the end of its TTL
//		  +-------------------+------------------+
//
//	  - A reader that misses requests the lease. It gets the lease or a fresh value, or learns that another
//	    process is loading or writing.
//	  - A fill stores the value only if the token is still there.
//	  - A delete removes the value and the token together, so a value loaded earlier cannot be stored later.
//	  - A writer takes the lease, even from another holder, before it commits to the source. That revokes all
//	    earlier loads.
//	  - An expired value that may be served stale stays readable, with the lease in its header.
//	  - The holder renews its lease during the load, and releases it if there is nothing to store.
//	  - The result of a revoked lease goes only to the readers that waited for it; see redis_handoff.go.
//
// Conditional writes use a compare-and-set instead of a lease, and the Set of an authoritative cache is the same swap
// without a condition; see swap.go.
//
// # Lost replies
//
// A command without a reply may have run, or may still run, so each attempt has its own token. A lease request is
// repeated once, with a new token that names the earlier one. A fill with an unknown outcome counts as not stored,
// and its lease is released.
//
// # Epochs
//
// A lost epoch restarts from the server's time, so it never repeats. A process that finds the epoch or the highest tag number
// lower than it has seen raises it again, so that all agree after a failover. No epoch has a TTL, because its expiry would remove
// values that may be the only copies. The copies on a cluster are written before the message is published, because a subscriber
// may read them in response. If the epoch's node is out of memory, InvalidateAll deletes the epoch but leaves the copies, so a
// process that cannot reach that node misses it until it can.
//
// # Time
//
// All times in a Redis entry are the server's. Package servertime derives bounds for the server's clock from the
// replies of scripts and heartbeats, and an entry is fresh only if it is fresh at both bounds. Redis itself decides
// whether a value that may be the only copy has expired; see redis_node_time.go. The times of two servers are not
// comparable, so the retries and replays of an authoritative cache also consult the history; see redis_history.go.
//
// # Scripts
//
// The scripts are in lua/, and each begins with the cases in which it refuses. redis_scripts.go links them with the functions that
// they share, and gives them their constants. Package frame defines the layout of an entry for both Go and Lua.
// lease.lua and fill.lua decide whether a loaded value is stored. A fill uses a script even where the server has SET IFEQ,
// because the cost of a miss is in the client.
package store
