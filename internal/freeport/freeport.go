// Package freeport finds ports on the loopback interface for tests that must know an address before they listen on it,
// or that stop a server and start it again.
//
// Nothing else takes such a port while its server is stopped. The ports are below those that the system assigns, and
// processes that use this package keep apart: each reserves blocks of ports, by listening on the first one until
// it exits.
package freeport

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
)

const (
	firstPort  = 10_000
	blockSize  = 50
	blockCount = 400
)

var (
	mu                sync.Mutex
	blockListeners    []net.Listener // kept here, or the garbage collector would close them
	nextPort, endPort int            // the unused ports of the latest block
)

// Addr returns an address that is free for UDP and for TCP. A replica needs both.
func Addr() (string, error) {
	port, err := Range(1)
	return addr(port), err
}

// Range returns the first of n consecutive ports that are free for UDP and for TCP. n must be less than 50.
func Range(n int) (int, error) {
	mu.Lock()
	defer mu.Unlock()
	for range 1000 {
		if nextPort+n > endPort {
			reserveBlock()
			continue
		}
		port, free := nextPort, true
		for nextPort += n; port < nextPort; port++ {
			free = free && isFree(port)
		}
		if free {
			return nextPort - n, nil
		}
	}
	return 0, errors.New("find a free port: all that we tried are in use")
}

// reserveBlock tries a random block. It does nothing if that one is taken.
func reserveBlock() {
	port := firstPort + blockSize*rand.IntN(blockCount)
	if listener, err := net.Listen("tcp", addr(port)); err == nil {
		blockListeners = append(blockListeners, listener)
		nextPort = port + 1
		endPort = port + blockSize
	}
}

func isFree(port int) bool {
	udp, err := net.ListenPacket("udp", addr(port))
	if err != nil {
		return false
	}
	defer udp.Close()
	tcp, err := net.Listen("tcp", addr(port))
	return err == nil && tcp.Close() == nil
}

func addr(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }
