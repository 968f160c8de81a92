// Package freeport finds ports on the loopback interface for tests that must know an address before they listen on it.
package freeport

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
)

// The ports are below the ephemeral ones, so no outgoing connection takes one while its server is stopped.
const first, count = 10_000, 20_000

// tried contains the ports that this process has tried. Their servers may not be listening yet.
var tried sync.Map

// Addr returns an address that is free for UDP and for TCP. A replica needs both.
func Addr() (string, error) {
	port, err := Range(1)
	return addr(port), err
}

// Range returns the first of n consecutive ports that are free for UDP and for TCP.
func Range(n int) (int, error) {
	for range 1000 {
		port, free := first+rand.IntN(count-n), 0
		for free < n && claim(port+free) {
			free++
		}
		if free == n {
			return port, nil
		}
	}
	return 0, errors.New("find a free port: all that we tried are in use")
}

func claim(port int) bool {
	if _, used := tried.LoadOrStore(port, true); used {
		return false
	}
	udp, err := net.ListenPacket("udp", addr(port))
	if err != nil {
		return false
	}
	defer udp.Close()
	tcp, err := net.Listen("tcp", addr(port))
	return err == nil && tcp.Close() == nil
}

func addr(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }
