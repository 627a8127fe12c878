package main

import (
	"net"
	"slices"
	"time"
)

// oneWayDelay is a minimum; the granularity of timers raises it to about a millisecond.
const oneWayDelay = 250 * time.Microsecond

// delayed returns the address of a proxy that delays both directions without limiting bandwidth. It runs until the
// process exits. redistest.Proxy is not used because it needs a test, and inspects all traffic under one lock.
func delayed(addr string) string {
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	go func() {
		for {
			client := must(l.Accept())
			if server, err := net.Dial("tcp", addr); err != nil {
				client.Close()
			} else {
				go forward(client, server)
				go forward(server, client)
			}
		}
	}()
	return l.Addr().String()
}

func forward(from, to net.Conn) {
	type packet struct {
		data []byte
		due  time.Time
	}
	packets := make(chan packet, 4096)
	defer close(packets)
	go func() {
		defer to.Close()
		for p := range packets {
			time.Sleep(time.Until(p.due))
			to.Write(p.data)
		}
	}()
	buf := make([]byte, 64<<10)
	for {
		n, err := from.Read(buf)
		if err != nil {
			return
		}
		packets <- packet{slices.Clone(buf[:n]), time.Now().Add(oneWayDelay)}
	}
}
