// Package kafkafeed invalidates cached rows from the change events that Debezium writes to Kafka.
//
//	f, err := kafkafeed.New(kafkafeed.Config{Brokers: []string{"kafka:9092"}, Topics: []string{"shop.public.products"}, Group: "shop"})
//	kafkafeed.Keys(f, "products", products, func(r kafkafeed.Row) (int64, error) { return r.Int64("id") })
//	go func() { failed <- f.Run(ctx) }() // in each instance
//
// It is a separate module. Package feed documents the guarantees. For Debezium's settings and the supported
// formats, see https://github.com/go-nearside/nearside/blob/main/docs/kafka.md.
//
// # Multiple instances
//
// All instances share a consumer group, and CaughtUp and Lag describe the whole group.
// An offset is committed once Redis has confirmed its invalidations.
//
// The group's name consists of Config.Group and a hash of the rules' tables and caches. A release
// that adds one therefore starts a new group, because older instances would not invalidate it.
//
// # Permissions
//
// The Kafka user needs Read and Describe on the topics, and Read on groups prefixed with Config.Group.
package kafkafeed
