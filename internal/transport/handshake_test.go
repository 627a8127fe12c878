package transport_test

import (
	"context"
	"errors"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/internal/transport"
)

// TestConnection_RejectedHandshakeFailsEveryCommand checks that no command appears answered when a new
// connection is rejected, for example by a changed password, a missing database or a user's hook.
func TestConnection_RejectedHandshakeFailsEveryCommand(t *testing.T) {
	server := redistest.Shared(t)
	for name, test := range map[string]struct {
		option func(*redis.Options)
		class  transport.Class
	}{
		"a wrong password":           {func(o *redis.Options) { o.Username, o.Password = "nobody", "x" }, transport.Unauthenticated},
		"no such database":           {func(o *redis.Options) { o.DB = 1 << 20 }, transport.Reply},
		"a Redis error in OnConnect": {func(o *redis.Options) { o.OnConnect = refuseByRedis }, transport.WrongType},
		"another error in OnConnect": {func(o *redis.Options) {
			o.OnConnect = func(context.Context, *redis.Conn) error { return errors.New("no") }
		}, transport.Other},
	} {
		for _, plain := range []bool{true, false} {
			for _, shape := range shapes {
				t.Run(name+"/"+pick(plain, "plain", "wrapped")+"/"+shape.name, func(t *testing.T) {
					var rdb redis.UniversalClient = server.Client(t, test.option)
					if !plain {
						rdb = wrapped{rdb}
					}
					keys := shape.keys(server.Prefix(t))
					for _, key := range keys {
						admin(t, server, "set", key, "v")
					}
					r := newRunner(t, rdb, ample)
					commands := make([]*transport.Command, len(keys))
					for i, key := range keys {
						commands[i] = transport.NewCommand(background, "unlink", key)
					}
					err := r.Do(background, commands...)
					for _, c := range commands {
						if err == nil && c.Err() == nil {
							t.Errorf("%v appears to have the reply %v", c, c.Val())
						}
						if err == nil {
							checkClass(t, c.Err(), test.class)
						}
					}
					if err != nil {
						checkClass(t, err, test.class)
					}
					checkValues(t, server, "v", keys...)
				})
			}
		}
	}
}

func refuseByRedis(ctx context.Context, conn *redis.Conn) error {
	return conn.Eval(ctx, "return redis.error_reply('WRONGTYPE odd')", nil).Err()
}

func TestDo_AcceptsNoCommands(t *testing.T) {
	r := newRunner(t, redistest.Shared(t).Client(t), ample)
	if err := r.Do(background); err != nil {
		t.Error(err)
	}
}
