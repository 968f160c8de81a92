package replica

import (
	"cmp"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

const (
	// A footprint is announced as it is if it has a sixteenth of the size of its command, within these bounds.
	exactFootprintBytesMin = 128 // enough for a session and a usual key; the graph compares ranges one by one
	exactFootprintBytesMax = 1 << 10
	// announcedPrefixBytesMax is the length to which a prefix is cut.
	announcedPrefixBytesMax = 128
	// announcementBytesMax has room for both bounds of all prefixes of a user, for the leases in both branches of a
	// transaction, and for a few other keys of the service.
	announcementBytesMax = 4*wire.PrefixesMax*announcedPrefixBytesMax +
		2*wire.TxnLeaseOpsMax*len(epaxos.SessionID{}) + exactFootprintBytesMax
)

// Announcement returns the message that the caller should send ahead of a PreAccept which has to wait for its link
// (rule X15). The PreAccept must come from BeforeSave or Save. ok is false if there is no short announcement.
//
// Announcements go first, like votes, so the keys of a user should not decide their size. Long footprints are therefore
// replaced by the prefixes of the user. If that is not enough, because it has just lost a right, they are replaced by
// the common prefix of their keys.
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
		prefixes = append(prefixes, announcedRange(prefix))
	}
	wider := a.Footprint.Widen(prefixes)
	if wider.Size() < a.Footprint.Size() || len(wider) < len(a.Footprint) && wider.Size() <= announcementBytesMax {
		a.Footprint = wider
	}
	if a.Footprint.Size() > announcementBytesMax {
		a.Footprint = a.Footprint.Widen(epaxos.Footprint{announcedRange(commonPrefix(a.Footprint))})
	}
	return a, a.Footprint.Size() <= announcementBytesMax
}

// announcedRange returns a range with short bounds that includes all keys with a prefix.
func announcedRange(prefix string) epaxos.Access {
	prefix = prefix[:min(len(prefix), announcedPrefixBytesMax)]
	return epaxos.Access{Range: true, Key: prefix, End: wire.PrefixEnd(prefix)}
}

// commonPrefix returns the longest common prefix of the state machine's keys in a footprint.
func commonPrefix(f epaxos.Footprint) (prefix string) {
	isFirst := true
	for i := range f {
		if f[i].Space != epaxos.SpaceState {
			continue
		}
		if isFirst {
			prefix, isFirst = f[i].Key, false
		}
		for !strings.HasPrefix(f[i].Key, prefix) {
			prefix = prefix[:len(prefix)-1]
		}
	}
	return prefix
}
