package admin

import (
	"fmt"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/wire"
)

// backupAgeMax is the age from which the last backup is too old: a day, and two hours for a slow one. The alert
// EpaxosNoRecentBackup has the same limit.
const backupAgeMax = 26 * time.Hour

// checkBackup returns a finding with the time of the last backup, unless the format level is too low to record it.
func checkBackup(replicas []cli.ReplicaStatus, newest *clients.Status) []finding {
	if newest.Members.Format < wire.FormatOfBackupRecords {
		return nil
	}
	var last time.Time
	for _, s := range cli.ReachableStatuses(replicas) {
		if s.LastBackup.After(last) {
			last = s.LastBackup
		}
	}
	const advice = "run \"epaxos snapshot save\" every night, see \"Back up every night\" in docs/operations.md"
	if last.IsZero() {
		return []finding{{backupSubject, "none so far", advice}}
	}
	age := max(newest.Time.Sub(last), 0)
	detail := fmt.Sprintf("%s UTC, %v ago", last.UTC().Format(time.DateTime), age.Round(time.Second))
	return []finding{{backupSubject, detail, cli.Choose(age > backupAgeMax, advice, "")}}
}
