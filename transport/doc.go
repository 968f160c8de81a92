// Package transport sends opaque frames between replicas, using QUIC and a single UDP socket per replica. It is not a
// stable API.
//
// # Connections
//
// Each replica dials every other member. Frames are sent on the connections that were dialed, and received on those
// that were accepted. As a result, two replicas never have to negotiate which connection to keep, and it still works
// if a pair can only communicate in one direction.
//
// There are Config.Lanes connections to each peer. On a lossy path, the congestion window of a single connection
// limits the throughput, so about four are required for lossy wide-area links. The caller is responsible for
// distributing its messages over the lanes.
//
// A lane has one long-lived bidirectional stream of frames (frame.go). It starts with an exchange of hellos, which
// Config.CheckHello checks. After that, data and heartbeats are sent in one direction, and the echoes of the
// heartbeats in the other.
//
// SendBulk is for large data that can be requested again by the receiver. It uses a separate connection, which is
// dialed on demand and closed when it is idle (bulk.go), and thus has a separate queue, congestion window and flow
// control. Its rate is limited, and is reduced if the round trip time of the heartbeats increases (pacer.go).
//
// Clients use the same socket with a different ALPN. AcceptClient returns their connections.
//
// # Members
//
// SetMembers changes the members while the host is running (members.go). TLS accepts every replica with a certificate
// of the cluster. If the replica isn't a member, the connection is then closed with a code and a reason, which are
// passed to Config.OnNotMember on the other side. CloseNotMember is returned to a joining replica until the members
// have learned of it, and CloseRemoved to a removed one, including the epoch. A joining replica therefore just needs
// the addresses of some members, and there is no need for a separate protocol.
//
// # Guarantees
//
//   - Frames that are sent on one lane to one peer arrive in order and at most once as long as the connection lasts.
//     If it fails, the frames that were being written are lost without notice, and the queued ones are sent on the next
//     connection. The replication protocol tolerates loss, duplication and reordering.
//   - Send and SendBulk never block. For a slow or crashed peer, they queue up to Config.QueueBytes and
//     Config.BulkQueueBytes. Beyond that, new frames are dropped and counted.
//   - If Receive blocks, it only delays one lane of one peer, by QUIC flow control.
//   - Before a caller is authenticated, it can only use up a limited number of handshakes (admission.go). A member
//     can only open a limited number of connections. Every length is checked before memory is allocated.
//
// # Failure detection
//
// A heartbeat is sent on each lane every Config.HeartbeatInterval. It is used for Suspected and RTT. Heartbeats have at
// least 64 bytes, because a restarted peer only responds to longer packets with a stateless reset, which allows us to
// detect a restart within milliseconds. QUIC's idle timeout is only a fallback. It is long, to avoid that the
// congestion window is reset because of a pause of the disk or the garbage collector.
//
// We deliberately don't use datagrams, 0-RTT, or one stream per message. Stream priorities would not be sufficient
// for bulk data either, because it would share the congestion window of the connection and cause losses there.
package transport
