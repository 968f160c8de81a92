// Package identity determines who is at the other end of a connection.
//
// Each replica and each client has a key and a certificate. The certificate names a cluster, a role and a name in one
// URI among its subject alternative names:
//
//	epaxos://<cluster>/replica/<name>
//	epaxos://<cluster>/client/<name>
//
// Nothing else in it is part of an identity: neither the key, nor the subject, nor host names. So any authority can
// issue it, and keys may change at any time (decision "Certificates"). Authority is our own one.
//
// A certificate does not make a replica a member. The replica states its ID after the handshake, and Members.Verify
// checks that the member with this ID has the name in the certificate. Thus we can send a joining or removed replica
// the reason for a rejection.
//
// Replicas and clients use the same port. The ALPN protocol decides what is allowed on a connection, and contains the
// protocol version. PeerProtocol requires the certificate of a replica, and ClientProtocol that of a client. A client
// trusts all replicas of its cluster, so it does not need to know the members.
//
// We always use TLS 1.3 with certificates on both sides. TLS sessions must not be resumed, because we would not be
// able to check whether the certificate is still trusted.
//
// There are no revocation lists. The removal of a member or a user revokes all certificates that were issued for its
// name so far (rules M18 and U11).
//
// All functions are safe for concurrent use.
package identity
