//go:build !linux

package osuser

import (
	"errors"
	"net"
)

// Supported is whether this operating system tells who owns the other end of a TCP connection.
const Supported = false

func peerOwner(net.Conn) (uint32, error) { return 0, errors.ErrUnsupported }
