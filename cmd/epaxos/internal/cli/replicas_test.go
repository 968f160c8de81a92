package cli

import (
	"fmt"
	"testing"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/server"
)

func TestMembersOf(t *testing.T) {
	members := clients.Members{
		Voters: []clients.Member{{Replica: 1, Addr: "a"}, {Replica: 4, Addr: "d"}}, Learners: []clients.Member{{Replica: 3}},
	}
	for self, want := range map[uint32]string{2: "[1 2 3 4]", 3: "[1 3 4]", 5: "[1 3 4 5]"} {
		var ids []uint32
		for _, one := range MembersOf(&server.Status{Replica: epaxos.ReplicaID(self), Members: members}) {
			ids = append(ids, uint32(one.Replica))
		}
		if fmt.Sprint(ids) != want {
			t.Errorf("members seen by %d: %v", self, ids)
		}
	}
}
