package wan

import (
	"errors"
	"fmt"
	"net"

	"github.com/epaxos/epaxos/internal/memnet"
)

// ListenInMemory is like Listen, but uses nothing of the operating system, so that it works in virtual time.
func (em *Emulator) ListenInMemory(site int, network *memnet.Network, addr string) (net.PacketConn, error) {
	socket, err := network.Listen(addr)
	if err != nil {
		return nil, fmt.Errorf("wan: %w", err)
	}
	conn := newDelayingConn(em, site, socket, newRuntimeTimer())
	if err := conn.start(); err != nil {
		return nil, errors.Join(err, socket.Close())
	}
	return conn, nil
}
