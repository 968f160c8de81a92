package server

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/epaxos/epaxos/api"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
)

// The problems that a replica reports to its operator, in its status and its log. What keeps writes from working is not
// among them: diagnosis.go reports that.

// addWarnings adds the warnings to a status, and the fields that they are about.
func (l *loop) addWarnings(status *Status, n *replica.Status) {
	status.SlownessMS = l.confirmedSlowness().Milliseconds()
	if status.SlownessMS > 0 {
		status.Warnings = append(status.Warnings, slowWarning)
	}
	status.LossPercent = int(n.LossPercent)
	if status.LossPercent > 0 {
		status.Warnings = append(status.Warnings, lossWarning)
	}
	if l.linkMeter.isDelayed && status.LossPercent == 0 { // lost packets delay the heartbeats, too
		status.Warnings = append(status.Warnings, delayWarning)
	}
	if awaited := l.node.VotersYetToConfirmCopy(); len(awaited) > 0 && l.now() > l.config.Timing.Suspect {
		status.Warnings = append(status.Warnings, l.copiedFilesWarning(awaited)) // voters that are up have connected by now
	}
	if n.ClocksDisagree {
		status.Warnings = append(status.Warnings, clockWarning)
	}
	if l.published.users.Load().hasUnconfirmed() {
		status.Warnings = append(status.Warnings, "the users have no access: "+errUnconfirmed.Error())
	}
	l.functions.addStatus(status)
	status.CertificateExpiry = l.credential.Expiry()
	status.Warnings = append(status.Warnings, l.credential.Warnings(time.Now())...)
}

const clockWarning = "the clocks of the voters differ by more than two seconds, so keys with a TTL may live longer " +
	"after a restart: synchronize the clocks"

// copiedFilesWarning explains why a replica stays on probation (rule S8).
func (l *loop) copiedFilesWarning(awaited []wire.Member) string {
	var names []string
	for _, m := range awaited {
		names = append(names, m.Name)
	}
	return fmt.Sprintf("the files of this replica may be a copy, so it does not vote until all voters have confirmed "+
		"its log: start %s. If a voter is gone for good, run \"epaxos member remove\" for it. If that finds no quorum, "+
		"and no replica has run on the original files since they were copied, delete %s and restart this replica. "+
		"Otherwise, see \"A replica runs on a copy\" in docs/operations.md", strings.Join(names, ", "), l.store.CopiedFile())
}

// addComparison adds the result of the last comparison to a status, with a warning if the states differ.
func (l *loop) addComparison(status *Status, c *replica.Comparison) {
	if c.Snapshot.IsZero() {
		return
	}
	status.Comparison = &api.ComparisonStatus{
		AgeMS: (l.now() - c.ReportedAt).Milliseconds(), Checksum: fmt.Sprintf("%016x", c.Sum),
		Equal: c.EqualVoters, Different: c.DifferentVoters, Majority: c.InMajority,
	}
	switch {
	case !c.InMajority:
		status.Warnings = append(status.Warnings, fmt.Sprintf("the data of replicas %d differs from the data here, and "+
			"no majority agrees: see \"The replicas have different data\" in docs/operations.md", c.DifferentVoters))
	case len(c.DifferentVoters) > 0:
		status.Warnings = append(status.Warnings,
			fmt.Sprintf("the data of replicas %d differs from that of the majority: replace them", c.DifferentVoters))
	}
}

// logWarnings logs the changes between two lists of warnings.
func (l *loop) logWarnings(before, now []string) {
	for _, warning := range now {
		if !slices.Contains(before, warning) {
			l.log.Warn(warning)
		}
	}
	for _, warning := range before {
		if !slices.Contains(now, warning) {
			l.log.Info("resolved: " + warning)
		}
	}
}

const (
	lagWarningDelay    = 10 * time.Second // time without progress before the first warning
	lagWarningInterval = time.Minute      // interval of further warnings
)

// warnAboutLag logs the voter that is farthest behind, if it makes no progress.
func (l *loop) warnAboutLag(now time.Duration, lag epaxos.Lag) {
	if lag.Duration >= lagWarningDelay && (l.lagWarnedAt == 0 || now-l.lagWarnedAt >= lagWarningInterval) {
		l.lagWarnedAt = now
		l.log.Warn("a voter is behind, so the cluster tolerates one failure less: \"epaxos check\" says what to do",
			"voter", lag.Replica, "for", lag.Duration.Truncate(time.Second))
	}
}
