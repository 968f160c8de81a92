package transfer

import (
	"slices"

	"github.com/epaxos/epaxos/internal/replica/peers"
)

// The Sender and the Bases remember some things about each peer, such as how far its transfer has come. Package peers
// knows nothing of transfers, so we keep a list beside its own, and follow its changes.

// destination is a peer, together with what this replica keeps in order to send it states.
type destination struct {
	*peers.Peer
	base     savedState // a state of this replica that the peer includes; zero if we keep none
	outgoing outgoingTransfer
}

// destinationSet has one destination for each peer, for as long as that remains a peer.
type destinationSet struct {
	peers   *peers.Set
	list    []*destination
	version int // the peers.Set.Version that list reflects
}

// all returns the destinations in the order of the peers.
func (s *destinationSet) all() []*destination {
	if s.version == s.peers.Version {
		return s.list
	}
	list := make([]*destination, len(s.peers.All))
	for i, p := range s.peers.All {
		if j := slices.IndexFunc(s.list, func(d *destination) bool { return d.Peer == p }); j >= 0 {
			list[i] = s.list[j]
		} else {
			list[i] = &destination{Peer: p}
		}
	}
	s.list, s.version = list, s.peers.Version
	return list
}

// of returns the destination of a replica, which must be a peer.
func (s *destinationSet) of(p *peers.Peer) *destination { return s.all()[slices.Index(s.peers.All, p)] }
