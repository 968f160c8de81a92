//go:build !linux

package transport

import "net"

func enableReceiveOffload(conn net.PacketConn) net.PacketConn { return conn }
