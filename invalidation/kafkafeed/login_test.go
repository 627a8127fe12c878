package kafkafeed_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/go-nearside/nearside/internal/dev/feedtest"
	"github.com/go-nearside/nearside/internal/dev/redistest"
	"github.com/go-nearside/nearside/invalidation/kafkafeed"
)

func TestRun_PausesAfterARefusedLogin(t *testing.T) {
	t.Parallel()
	w := newWorld(t, kfake.EnableSASL(), kfake.Superuser("PLAIN", "app", "secret"))
	link := redistest.NewProxy(t, w.kafka.ListenAddrs()[0])
	f := w.runWith(t, w.products, kafkafeed.Config{Options: []kgo.Opt{
		kgo.SASL(plain.Auth{User: "app", Pass: "secret"}.AsMechanism()),
		kgo.Dialer(func(context.Context, string, string) (net.Conn, error) { return net.Dial("tcp", link.Addr()) }),
	}})
	feedtest.Eventually(t, "the feed catches up", func() bool { return f.Stats().CaughtUp })

	w.kafka.ControlKey(int16(kmsg.SASLAuthenticate), func(request kmsg.Request) (kmsg.Response, error, bool) {
		w.kafka.KeepControl()
		response := request.ResponseKind().(*kmsg.SASLAuthenticateResponse)
		response.ErrorCode = kerr.SaslAuthenticationFailed.Code
		return response, nil, true
	})
	link.Cut()
	feedtest.Eventually(t, "the pause is reported", func() bool {
		return strings.Contains(fmt.Sprint(f.Stats().Problem), "this login is not repeated before")
	})
}
