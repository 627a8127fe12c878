// Package store keeps the entries of a cache in Redis. It knows bytes, leases and the server's
// clock, and nothing of values or loaders.
//
// # The lease protocol
//
// An entry is written only under a lease: the right to fill one key, after Nishtala et al.,
// "Scaling Memcache at Facebook", NSDI 2013. The lease is a random token inside the entry itself:
//
//		absent ---lease---> leased ---fill---> value
//		  ^                   |                  |
//		  |                delete              delete, or the end of its TTL
//		  +-------------------+------------------+
//
//	  - Lease. A reader that misses asks for it, by SET NX where the key is absent and by lease.lua
//	    elsewhere. It gets the lease, a fresh value, or word that another process is loading or
//	    writing. While most reads miss, one SET NX GET is both the read and the lease.
//	  - Fill. fill.lua writes the value if the token is still there, and refuses otherwise.
//	  - Delete. It removes value and token together, so what was loaded before cannot be written after.
//	  - A writer takes the lease, even from another holder, before it commits to the source. That voids all loads
//	    that began earlier.
//	  - An expired value that may be served stale stays readable. Its lease is put into its header.
//	  - The holder renews a lease while it loads, and gives it back if it has nothing to write.
//
// # Lost replies
//
// A call whose reply did not come may have run, and may still run. So each attempt has a token of
// its own. An acquire is repeated once, with a new token that names the earlier one. A fill whose
// outcome is unknown counts as not written, and its lease is given back.
//
// # Time
//
// All times in an entry are the server's. Package servertime keeps bounds for what the server's clock shows
// now, from the replies of scripts and heartbeats. Where it matters, an entry counts as fresh only
// if it is fresh by both bounds.
//
// The layout of an entry is in frame.go. The scripts in lua/ use the same offsets; tier_test.go
// reads what they write.
package store
