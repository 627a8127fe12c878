// Package testport reserves loopback ports for the servers of tests.
package testport

import (
	"fmt"
	"math/rand/v2"
	"net"
)

// Port is a TCP port that Reserve does not return again, in any process, until it is released or this process
// exits. Without that, another test could start its server on the port of one that is stopped.
type Port struct {
	Number int
	claim  net.PacketConn // the UDP port with the same number, which the server does not need
}

// Reserve returns an unused one of count ports, which start at first. They should lie below the ephemeral ports,
// because any outgoing connection can take one of those.
func Reserve(first, count int) (Port, error) {
	var err error
	for i, offset := 0, rand.IntN(count); i < count; i++ {
		var p Port
		if p, err = reserve(first + (offset+i)%count); err == nil {
			return p, nil
		}
	}
	return Port{}, fmt.Errorf("no port from %d to %d is free: %w", first, first+count-1, err)
}

func reserve(number int) (Port, error) {
	addr := fmt.Sprint("127.0.0.1:", number)
	claim, err := net.ListenPacket("udp", addr)
	if err != nil {
		return Port{}, err
	}
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		claim.Close()
		return Port{}, err
	}
	listener.Close()
	return Port{Number: number, claim: claim}, nil
}

// Release ends the reservation, if there is one. It may be called more than once.
func (p Port) Release() {
	if p.claim != nil {
		p.claim.Close()
	}
}
