package replica

import (
	"cmp"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

const (
	// A footprint is announced as it is if it has a sixteenth of the size of its command, within these bounds.
	exactFootprintBytesMin = 128 // enough for a session and a usual key; the graph compares ranges one by one
	exactFootprintBytesMax = 1 << 10
	// announcedPrefixBytesMax limits the prefixes of a user together. Each gets an equal part, and is cut if it is longer.
	announcedPrefixBytesMax = 8 << 10
	// announcementBytesMax leaves room for both bounds of these prefixes, and for all leases of a transaction.
	announcementBytesMax = 2*announcedPrefixBytesMax + 32<<10
)

// Announcement returns the message that the caller should send ahead of a PreAccept which has to wait for its link
// (rule X15). The PreAccept must come from BeforeSave or Save. ok is false if there is no short announcement.
//
// Announcements go first, like votes, so the keys of a user must not decide their size. Long footprints are therefore
// replaced by the prefixes of the user. Outdated rights only make the result less exact.
func (n *Node) Announcement(m epaxos.PreAccept) (a epaxos.Announcement, ok bool) {
	a = epaxos.Announcement{ID: m.ID, Footprint: m.Command.Footprint}
	if a.Footprint.Size() <= min(max(m.Command.Size()/16, exactFootprintBytesMin), exactFootprintBytesMax) {
		return a, true
	}
	user, err := n.state.User(m.Command.Requests[0].Originator())
	if n.fatalErr = cmp.Or(n.fatalErr, err); err != nil || user.Admin {
		return a, false
	}
	var prefixes epaxos.Footprint
	for _, prefix := range slices.Concat(user.Write, user.Read) {
		prefix = prefix[:min(len(prefix), announcedPrefixBytesMax/(len(user.Write)+len(user.Read)))]
		prefixes = append(prefixes, epaxos.Access{Range: true, Key: prefix, End: wire.PrefixEnd(prefix)})
	}
	a.Footprint = a.Footprint.Widen(prefixes)
	return a, a.Footprint.Size() <= announcementBytesMax
}
