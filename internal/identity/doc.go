// Package identity determines who is at the other end of a connection.
//
// Each cluster has a random ID and its own certificate authority. There is a key and a certificate for each replica
// and each client. The certificate contains the name as a URI:
//
//	epaxos://<cluster, 32 hex digits>/replica/<id>
//	epaxos://<cluster, 32 hex digits>/client/<name>
//
// To be a member, a certificate isn't sufficient, because the membership contains the fingerprint of each member's
// public key. If a second certificate is issued for the same ID, by mistake or by an attacker with the authority's key,
// we reject it until a membership change adds its key. This is checked after the handshake (Members.Verify), so that we
// can send a joining or removed replica the reason.
//
// Replicas and clients use the same port. The ALPN protocol decides what is allowed on a connection, and contains the
// protocol version. PeerProtocol requires the certificate of a replica, and ClientProtocol that of a client. A client
// trusts all replicas with a certificate of the authority, so it does not need to know the members.
//
// We always use TLS 1.3 with certificates on both sides. TLS sessions must not be resumed, because we would not be
// able to check whether the peer is still a member.
//
// There are no revocation lists. If the key of a replica is lost, remove the replica with a membership change. If the
// key of a client is lost, remove its user ("epaxos access remove"), which revokes all certificates that were issued
// for this name so far. Host names are not part of an identity.
//
// All functions are safe for concurrent use.
package identity
