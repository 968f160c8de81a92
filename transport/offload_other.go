//go:build !linux

package transport

import "net"

// Only Linux combines packets.

func enableReceiveOffload(*net.UDPConn) {}

func packetBytes([]byte) int { return datagramBytes }
