// Package transport sends opaque bodies between replicas, using QUIC and a single UDP port per replica. It is not a
// stable API.
//
// # Connections
//
// Each replica dials every other member. Frames are sent on the connections that were dialed, and received on those
// that were accepted. As a result, two replicas never have to negotiate which connection to keep, and it still works
// if a pair can only communicate in one direction. Package dial finds an address that responds, and only uses another
// source port if packets from the replica's own do not arrive.
//
// Such a connection is a lane. It has one long-lived bidirectional stream of frames (frame.go). After an exchange of
// hellos, data and heartbeats are sent in one direction, and the echoes of the heartbeats in the other.
//
// Usually there is one lane to each peer. On a lossy path, its congestion window limits the throughput. So while there
// is a backlog and packets are lost without a rise in delay, the sender adds lanes, up to LanesMax. It uses fewer if
// the link is full, and closes those that it does not use (controller.go). Beside a full lane group, a TCP flow
// keeps a third of a clean link, and most of its rate on a lossy one. It keeps little on a link with a tiny buffer,
// which looks lossy (decision "QUIC streams and lanes").
//
// The lanes to a peer form a lane group (sender.go, receiver.go). The first lane carries the hellos that
// Config.CheckHello checks, and the others join it. If one lane fails, the whole group ends, and the sender dials a new
// one. Lanes share their path, so they rarely fail alone, and nothing ever waits for a frame that was lost.
//
// Clients use the same socket with a different ALPN. AcceptClient returns their connections.
//
// # The queue
//
// Each peer has one queue, in which the Flow of a body determines when it leaves (queue.go). Whenever a lane can
// write, it takes as much as it can send in a few milliseconds. A longer body is split into pieces, which travel on all
// lanes and are joined by the receiver (reassembly.go). Thus a vote waits for at most one piece.
//
// A lane compresses the spans of each piece with zstd, if this saves at least an eighth (compression.go). Thus the
// caller of Send does not wait for it, and no frame inflates to more than the largest piece.
//
// A Barrier leaves after the bodies that it must follow. It tells the receiver how many frames each lane has taken
// before it, and its own lane waits until these have been handled.
//
// # Members
//
// SetMembers changes the members while the host is running (members.go). TLS accepts every replica with a certificate
// of the cluster. The first frame says which replica dials which, and the name in the certificate must be that of the
// member with this ID. So two members may have the same name and address while one replaces the other.
//
// If the caller isn't a member, the connection is closed with a code and a reason, which are passed to
// Config.OnRejectedAsNonMember on the other side. CloseNotMember is returned to a joining replica until the members
// have learned of it, and CloseRemoved to a removed one, including the epoch.
//
// Connections outlive the certificates with which they began. They only end if their authority is no longer trusted
// (trust.go).
//
// # Guarantees
//
//   - Bodies arrive at most once, and in any order, except for barriers. When a lane group ends, the bodies that are
//     under way or queued are lost without notice. The receiver also drops incomplete bodies if they use too much
//     memory. The replication protocol tolerates loss, duplication and reordering.
//   - Before a replica answers the hello of a new lane group, the previous group of that peer has delivered its last
//     body (rule S8).
//   - Send never blocks. Each class has a limit, which is much lower while the peer is not connected. Beyond that, new
//     bodies are dropped and counted. An empty queue holds no bodies.
//   - If Receive blocks, it only delays one peer, by QUIC flow control.
//   - Before a caller is authenticated, it can only use up a limited number of handshakes (admission.go), each of
//     a limited size (guard.go). A member can only open a limited number of connections. Every length is checked before
//     memory is allocated. limits.go has the figures.
//
// # Failure detection
//
// A heartbeat is sent on each lane every Config.HeartbeatInterval. It is used for Suspected and RTT. Heartbeats have at
// least 64 bytes, because a restarted peer only responds to longer packets with a stateless reset, which allows us to
// detect a restart within milliseconds. A full congestion window holds heartbeats back, so we also dial again if a
// suspected peer dials us. QUIC's idle timeout is only a fallback. It is long, to avoid that the congestion window is
// reset because of a pause of the disk or the garbage collector.
//
// We deliberately don't use datagrams, 0-RTT, or one stream per message.
package transport
