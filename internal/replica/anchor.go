package replica

import (
	"encoding/binary"
	"fmt"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// The anchor is the voter that leads the writes of busy keys. It and its deputies send their votes to all voters, so
// that such a write takes one round trip from any region. The core finds the best choice. This file proposes it, and
// stores it (rules P8, P9 and N9 of docs/internals/protocol).
//
// The choice is in the state beside the members, and not among them, so that clients who change the members neither see
// nor drop it. Only the command that ends an epoch writes it, so all voters of the next epoch read the same.

// anchorKey is the key in epaxos.SpaceControl that stores the anchor and its deputies. Its value is the ID of the
// anchor, which may be 0, followed by those of the deputies.
const anchorKey = "anchor"

// proposeAnchoringIfDue proposes the anchor and the deputies that the core wants for the next epoch, at most once.
func (n *Node) proposeAnchoringIfDue() {
	wanted := n.epaxos.DueAnchoring()
	if wanted == nil || n.hasProposedAnchor || n.members.Format < wire.FormatMin {
		return
	}
	next := n.members.Clone()
	next.Epoch++
	_, n.hasProposedAnchor = n.proposeControl(&wire.Control{
		Kind:      wire.ControlReconfigure,
		Members:   &next,
		Anchoring: wanted,
	})
}

// saveAnchoring executes the part of a valid Reconfigure that names the anchor and its deputies, if it has one.
func (n *Node) saveAnchoring(a *epaxos.Anchoring) {
	if a == nil {
		return
	}
	saved := binary.AppendUvarint(nil, uint64(a.Anchor))
	for _, deputy := range a.Deputies {
		saved = binary.AppendUvarint(saved, uint64(deputy))
	}
	n.state.Put(epaxos.SpaceControl, anchorKey, saved)
}

// loadAnchoring adds the saved anchor and its deputies to a membership, if that can have them.
func (n *Node) loadAnchoring(m *epaxos.Membership) error {
	saved, _, err := n.state.Get(epaxos.SpaceControl, anchorKey)
	if err != nil {
		return fmt.Errorf("read the anchor: %w", err)
	}
	var ids []epaxos.ReplicaID
	for id, size := binary.Uvarint(saved); size > 0; id, size = binary.Uvarint(saved) {
		ids = append(ids, epaxos.ReplicaID(id))
		saved = saved[size:]
	}
	if len(ids) > 0 {
		*m = m.WithAnchoring(epaxos.Anchoring{Anchor: ids[0], Deputies: ids[1:]})
	}
	return nil
}
