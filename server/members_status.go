package server

import (
	"encoding/hex"
	"strconv"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
)

func membersStatus(m *wire.Members) clients.Members {
	return clients.Members{
		Epoch: uint64(m.Epoch), F: m.F, E: m.E, Format: m.Format, NextReplica: m.NextReplica,
		History: m.History, Voters: memberStatuses(m.Voters), Learners: memberStatuses(m.Learners),
	}
}

func memberStatuses(members []wire.Member) []clients.Member {
	all := make([]clients.Member, 0, len(members))
	for i := range members {
		m := &members[i]
		all = append(all, clients.Member{
			Replica: m.Replica, Name: m.Name, Addr: m.Addr, Incarnation: strconv.FormatUint(m.Incarnation, 16),
			Fingerprint: hex.EncodeToString(m.Fingerprint[:]),
		})
	}
	return all
}

func transferStatus(t *replica.TransferStatus) clients.TransferStatus {
	return clients.TransferStatus{
		Source: t.Source, Full: t.Full, Bytes: t.Bytes, Keys: t.Keys, Rate: t.Rate, Rounds: t.Rounds, Failed: t.LastError,
		LagGroups: t.LagGroups, LagMS: t.Lag.Milliseconds(), ServedBytes: t.SentBytes,
	}
}
