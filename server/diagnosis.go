package server

import (
	"cmp"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/api"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore"
)

// api.Diagnose says whether writes work. This file gives it the facts about disks and the quorum, and logs its result.

// addDiagnosisInputs adds what the node knows about its own disk and about the other voters.
func (l *loop) addDiagnosisInputs(status *Status, n *replica.Status, usage storage.Usage) {
	status.Isolated = l.node.Isolated()
	status.QuietVoters = n.QuietVoters
	status.DiskLow = n.DiskLow
	status.LowDisks = n.LowDisks
	status.DiskFreeMin = max(l.node.FreeBytesMin(usage), n.Transfer.NeededFreeBytes)
	reserve := cmp.Or(l.config.FreeReserveBytes, diskstore.FreeReserveBytesDefault)
	if status.DiskFull == "" && usage.FreeBytes < reserve { // the node only notices this at its next save
		status.DiskFull = fmt.Sprintf("the disk of %s has less than %d MiB free", l.config.Dir, reserve>>20)
	}
}

// diagnosisLog logs the diagnosis while this replica refuses writes, once for each change. It is silent about a replica
// that only starts or catches up, and about peers, whose connections the transport logs.
type diagnosisLog struct {
	log    *slog.Logger
	logged *api.Diagnosis // nil if nothing is wrong
}

func (d *diagnosisLog) update(status *Status) {
	now := &status.Diagnosis
	lacksSpace := status.DiskLow || status.DiskFull != "" || status.DiskFree < status.DiskFreeMin
	switch {
	case !lacksSpace && !status.Isolated:
		if d.logged != nil {
			d.log.Info("resolved: this replica no longer refuses writes")
		}
		d.logged = nil
	case d.logged == nil || d.logged.Writes != now.Writes || !slices.Equal(d.logged.Members, now.Members):
		var problems []string
		for _, p := range now.Problems {
			problems = append(problems, fmt.Sprintf("%s %s: %s", p.Subject, p.Detail, p.Advice))
		}
		d.log.Warn("this replica refuses writes", "cluster", now.Summary, "advice", now.Advice,
			"problems", strings.Join(problems, "; "))
		d.logged = now
	}
}
