// Command nearside-doctor reports which features of nearside work on a Redis server.
//
//	go run github.com/go-nearside/nearside/cache/cmd/nearside-doctor@latest redis://user:password@host:6379
//
// It reads REDIS_URL if there is no argument. It uses a scratch namespace, and removes its keys. The
// exit status is 1 if a feature fails, and 2 for invalid arguments.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9/logging"
)

func main() {
	logging.Disable()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal skips the cleanup
	os.Exit(run(ctx, os.Args[1:], os.Stdout))
}

const usage = `usage: nearside-doctor [flags] ADDRESS
  -namespace NAME  test in this namespace, for a user whose ACL covers only that one
  -timeout 2s      limit for each step
ADDRESS is host:port, redis[s]://[user:password@]host:port[/db] or unix:///path, and defaults to
$REDIS_URL. Use rediss:// for TLS, and percent-encode special characters in the password.
For Sentinel, append ?master_name=NAME&username=USER&password=PASSWORD with the primary's
credentials, if any. Credentials before the @ are sent only to Sentinel.
`

const minTimeout = 10 * time.Millisecond

func run(ctx context.Context, args []string, out io.Writer) (status int) {
	d := &doctor{out: out, id: "nearside-doctor-" + rand.Text()}
	address, err := d.parseArgs(args)
	if err == nil {
		err = d.connect(ctx, address)
	}
	if err != nil {
		if err != flag.ErrHelp {
			fmt.Fprintf(out, "nearside-doctor: %v\n", err)
		}
		fmt.Fprint(out, usage)
		return 2
	}
	defer d.rdb.Close()
	d.examine(ctx)
	if d.failed {
		return 1
	}
	return 0
}

// parseArgs sets the flags, which may precede or follow the address. Its errors quote no argument, because any may
// contain the password.
func (d *doctor) parseArgs(args []string) (address string, err error) {
	flags := flag.NewFlagSet("", flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	flags.StringVar(&d.namespace, "namespace", d.id, "")
	timeout := flags.String("timeout", "2s", "")
	var addresses []string
	for len(args) > 0 {
		err := flags.Parse(args)
		if err == flag.ErrHelp && flags.NArg() == 0 {
			return "", err
		} else if err != nil {
			return "", errors.New("the only flags are -namespace and -timeout, and each needs a value; give the host, port and password in the address")
		}
		args = flags.Args()
		if len(args) > 0 {
			addresses = append(addresses, args[0])
			args = args[1:]
		}
	}
	d.timeout, err = time.ParseDuration(*timeout)
	switch {
	case err != nil || d.timeout < minTimeout:
		return "", fmt.Errorf("-timeout must be a duration of at least %v, with a unit, such as 30s", minTimeout)
	case d.namespace == "":
		return "", errors.New("-namespace is empty")
	case len(addresses) > 1:
		return "", errors.New("there is more than one address; pass one node, in quotes if it contains a space")
	case len(addresses) == 1:
		return addresses[0], nil
	}
	return os.Getenv("REDIS_URL"), nil
}
