//go:build !linux

package transport

import "net"

func offload(conn net.PacketConn) net.PacketConn { return conn }
