// Package osuser restricts a TCP server on loopback to some users of the operating system.
package osuser

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/user"
	"slices"
	"strconv"
)

// Everybody is the name that stands for all users.
const Everybody = "*"

// Set is a set of users of the operating system. The zero value is empty.
type Set struct {
	everybody bool
	ids       []uint32
}

// NewSet returns the user of this process and those with the given names or numbers. Unless Supported is true, the set
// contains everybody.
func NewSet(names []string) (Set, error) {
	s := Set{everybody: !Supported, ids: []uint32{uint32(os.Geteuid())}}
	for _, name := range names {
		if name == Everybody {
			s.everybody = true
			continue
		}
		id, err := lookUp(name)
		if err != nil {
			return Set{}, fmt.Errorf("%w: correct the name, or use the number of the user", err)
		}
		s.ids = append(s.ids, id)
	}
	return s, nil
}

func lookUp(name string) (uint32, error) {
	if id, err := strconv.ParseUint(name, 10, 32); err == nil {
		return uint32(id), nil
	}
	u, err := user.Lookup(name)
	if err != nil {
		return 0, err
	}
	id, err := strconv.ParseUint(u.Uid, 10, 32)
	return uint32(id), err
}

var errPeerClosedOrRemote = errors.New("its other end is closed, or not on this machine")

// CheckPeer returns an error unless the other end of an accepted connection is known to belong to a user in the set.
// Like tls.Conn, a wrapper of the connection must have the method NetConn.
func (s Set) CheckPeer(c net.Conn) error {
	if s.everybody {
		return nil
	}
	switch id, err := peerOwner(unwrap(c)); {
	case err != nil:
		return fmt.Errorf("the system cannot tell which user has opened the connection: %w", err)
	case !slices.Contains(s.ids, id):
		return fmt.Errorf("user %d of the system is not allowed", id)
	}
	return nil
}

func unwrap(c net.Conn) net.Conn {
	if wrapper, ok := c.(interface{ NetConn() net.Conn }); ok {
		return unwrap(wrapper.NetConn())
	}
	return c
}
