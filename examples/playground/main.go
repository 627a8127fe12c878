// Playground is a web page for injecting faults into two services under the same load. One uses
// nearside and the other a hand-written cache, with three instances each.
//
//	go run -C examples ./playground   # then open http://localhost:8090
//
// It uses redis-server from PATH if available, and otherwise an in-memory Redis. It listens on
// loopback only.
//
// instance.go has the two implementations, load.go generates requests, world.go and proxy.go inject
// faults, and server.go serves the page.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9/logging"
)

func main() {
	port := flag.Int("port", 8090, "loopback port to listen on")
	flag.Parse()
	logging.Disable() // go-redis would log each failed connection
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err := run(ctx, fmt.Sprintf("127.0.0.1:%d", *port), func(addr net.Addr) {
		fmt.Printf("Open http://%s in a browser. Press Ctrl-C to stop.\n", addr)
	})
	if err != nil {
		fmt.Fprintln(os.Stderr, "playground:", err)
		os.Exit(1)
	}
}

// run serves the page until ctx is done, and passes its address to ready.
func run(ctx context.Context, addr string, ready func(net.Addr)) (err error) {
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		return err
	}
	defer listener.Close()
	w, err := newWorld()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, w.close()) }()

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	server := &http.Server{Handler: newServer(w), ReadHeaderTimeout: 5 * time.Second, BaseContext: func(net.Listener) context.Context { return ctx }}
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()
	ready(listener.Addr())
	select {
	case err := <-served:
		return err
	case <-ctx.Done():
	}
	cancel() // ends the event streams
	end, stop := context.WithTimeout(context.Background(), 5*time.Second)
	defer stop()
	err = server.Shutdown(end)
	if stopped := <-served; !errors.Is(stopped, http.ErrServerClosed) {
		return stopped
	}
	return err
}
