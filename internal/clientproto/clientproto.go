// Package clientproto contains what clients and replicas share in addition to the encodings of internal/wire: the
// protocol name, the frame format and the reasons for closing a connection.
package clientproto

import (
	"encoding/binary"

	"github.com/quic-go/quic-go"
)

// ALPN distinguishes client connections from replica connections during the TLS handshake.
const ALPN = "epaxos-client/1"

// BusyConnRequestsMin is the number of open requests from which both sides of a connection gather what is ready before
// they write. A packet costs more than a small request. With fewer, there is little to gather, and the delay would
// show.
const BusyConnRequestsMin = 4

// These are the reasons for closing a connection. They are sent as QUIC application error codes, together with a
// readable message. The numbers are part of the protocol and must never be changed. They start at 0x101 because the
// replica transport, which shares the socket, uses small numbers.
const (
	CloseDone             quic.ApplicationErrorCode = 0     // the connection is no longer needed
	CloseMalformed        quic.ApplicationErrorCode = 0x101 // malformed or unexpected message
	CloseWrongCluster     quic.ApplicationErrorCode = 0x102 // the other side belongs to another cluster
	CloseNoCommonFormat   quic.ApplicationErrorCode = 0x103 // the two sides share no format version
	CloseClientNotReading quic.ApplicationErrorCode = 0x104 // the client does not read its responses
	CloseStopping         quic.ApplicationErrorCode = 0x105 // the replica is stopping
	CloseTooManyConns     quic.ApplicationErrorCode = 0x106 // the user has too many connections
	CloseForbidden        quic.ApplicationErrorCode = 0x107 // the user does not exist, or the certificate is revoked
	CloseUserUnconfirmed  quic.ApplicationErrorCode = 0x108 // like CloseForbidden, but the replica may be behind
	CloseNotMemberYet     quic.ApplicationErrorCode = 0x109 // the replica is not a member yet
)

// HandshakeAborted is the TLS alert internal_error as a QUIC error code. A replica sends it if it is too busy for a
// handshake, or is stopping. Unlike other alerts, it says nothing about certificates.
const HandshakeAborted quic.TransportErrorCode = 0x100 + 80

// IsHandshakeAborted reports whether a code is HandshakeAborted or the TLS alert close_notify, which crypto/tls sends
// instead if the replica has cancelled the context of the handshake.
func IsHandshakeAborted(code quic.TransportErrorCode) bool {
	const closeNotify = 0x100
	return code == HandshakeAborted || code == closeNotify
}

// IsPermanent reports whether the same hello would be rejected again by the replica, which means that there is no point
// in redialing soon.
func IsPermanent(code quic.ApplicationErrorCode) bool {
	return code == CloseWrongCluster || code == CloseNoCommonFormat || code == CloseMalformed || code == CloseForbidden
}

const reasonBytesMax = 512

// Close closes a connection and sends the reason to the other side.
func Close(conn *quic.Conn, code quic.ApplicationErrorCode, reason string) {
	// An error just means that the connection was already closed.
	_ = conn.CloseWithError(code, reason[:min(len(reason), reasonBytesMax)])
}

// AppendFrame appends one frame: the length of the body in four bytes, big-endian, and the body that encode appends.
func AppendFrame(buf []byte, encode func([]byte) []byte) []byte {
	start := len(buf)
	buf = encode(append(buf, 0, 0, 0, 0))
	binary.BigEndian.PutUint32(buf[start:], uint32(len(buf)-start-4))
	return buf
}
